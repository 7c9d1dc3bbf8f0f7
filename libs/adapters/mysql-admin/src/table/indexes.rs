//! The indexes that a table can do without while it is filled.
//!
//! Sorting all entries afterwards is several times as fast as inserting each, and stays fast when the indexes exceed the buffer pool.

use bloodraven_types::sql::tokens::{Token, tokens};

/// What the definition of a table, as MySQL prints it, allows for a bulk load.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LoadPlan {
    /// Whether the table ends up the same in whichever order its rows are inserted.
    pub allows_any_order: bool,
    /// `None` if the table must keep its indexes.
    pub deferral: Option<Deferral>,
}

/// Clauses for `ALTER TABLE`, each separated by commas.
#[derive(Debug, PartialEq, Eq)]
pub struct Deferral {
    /// Drops the secondary indexes, and the foreign keys that need them.
    pub drop_all: String,
    /// Adds the indexes again, in their order.
    pub add_indexes: String,
    /// Adds the foreign keys again. It may be empty.
    pub add_foreign_keys: String,
}

impl LoadPlan {
    /// `definition` is from [`Table::definition`](super::Table::definition).
    pub fn of(definition: &str) -> Self {
        let all = Vec::from_iter(tokens(definition));
        let has = |words: &[&str]| {
            let is_match = |window: &[Token<'_>]| window.iter().zip(words).all(|(token, word)| token.is(word));
            all.windows(words.len()).any(is_match)
        };
        // A full-text index may need its document IDs in ascending order.
        if !has(&["ENGINE", "=", "InnoDB"]) || !has(&["PRIMARY", "KEY"]) || has(&["FULLTEXT", "KEY"]) {
            return Self::default();
        }
        // The files of a sort are not encrypted. An expression may depend on the session that evaluates it.
        let keeps_indexes = has(&["ENCRYPTION", "=", "'Y'"]) || has(&["GENERATED", "ALWAYS"]);
        Self {
            allows_any_order: true,
            deferral: Deferral::of(definition, &all).filter(|_| !keeps_indexes),
        }
    }
}

impl Deferral {
    fn of(definition: &str, all: &[Token<'_>]) -> Option<Self> {
        let body = all.get(1..=all.iter().skip(1).position(|token| token.depth == 0)? + 1)?;
        let (mut drops, mut indexes, mut foreign_keys) = (Vec::new(), Vec::new(), Vec::new());
        for item in body.split_inclusive(|token| token.depth == 1 && token.is(",")) {
            // A versioned comment ends after the item's last token.
            let add = format!(
                "ADD {}",
                definition.get(item.first()?.start..item.last()?.start)?.trim_end()
            );
            match item {
                [word, name, next, ..] if word.is("CONSTRAINT") && next.is("FOREIGN") => {
                    drops.push(format!("DROP FOREIGN KEY {}", name.text));
                    foreign_keys.push(add);
                }
                [word, ..] if word.is("KEY") || word.is("UNIQUE") => {
                    let is_functional = item.iter().any(|token| token.depth > 2 && token.text.starts_with('`'));
                    let name = item.iter().find(|token| token.text.starts_with('`'));
                    drops.push(format!("DROP KEY {}", name.filter(|_| !is_functional)?.text));
                    indexes.push(add);
                }
                // Its place among the indexes would change.
                [word, ..] if word.is("SPATIAL") => return None,
                _ => {}
            }
        }
        (!indexes.is_empty()).then(|| Self {
            drop_all: drops.join(", "),
            add_indexes: indexes.join(", "),
            add_foreign_keys: foreign_keys.join(", "),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "(\n  `id` int NOT NULL,\n  `KEY` text COMMENT 'FULLTEXT KEY, (',\n  PRIMARY KEY (`id`),\n  \
        UNIQUE KEY `a,\n``b` (`KEY`(10),`id` DESC) COMMENT 'x),',\n  KEY `c` (`id`) /*!80000 INVISIBLE */,\n  \
        CONSTRAINT `f` FOREIGN KEY (`id`) REFERENCES `p` (`id`) ON DELETE CASCADE,\n  CONSTRAINT `g` CHECK ((`id` > 0))\n) ENGINE=InnoDB";

    /// Each index and foreign key is added again exactly as it was printed, whatever its name or comment contains.
    #[test]
    fn indexes_are_restored_as_printed() {
        let deferral = Deferral {
            drop_all: "DROP KEY `a,\n``b`, DROP KEY `c`, DROP FOREIGN KEY `f`".to_owned(),
            add_indexes:
                "ADD UNIQUE KEY `a,\n``b` (`KEY`(10),`id` DESC) COMMENT 'x),', ADD KEY `c` (`id`) /*!80000 INVISIBLE */"
                    .to_owned(),
            add_foreign_keys: "ADD CONSTRAINT `f` FOREIGN KEY (`id`) REFERENCES `p` (`id`) ON DELETE CASCADE"
                .to_owned(),
        };
        assert_eq!(LoadPlan::of(TABLE).deferral, Some(deferral));
        let last = LoadPlan::of("(\n  `id` int,\n  PRIMARY KEY (`id`),\n  KEY `c` (`id`)\n) ENGINE=InnoDB");
        assert_eq!(last.deferral.unwrap().add_indexes, "ADD KEY `c` (`id`)");
    }

    /// A table keeps its indexes, or also the order of its rows, if the result could otherwise differ or be less protected.
    #[test]
    fn special_tables_are_loaded_plainly() {
        for (old, new, allows_any_order) in [
            ("InnoDB", "MyISAM", false),
            ("PRIMARY KEY", "KEY `p`", false),
            ("KEY `c`", "FULLTEXT KEY `c`", false),
            ("KEY `c`", "SPATIAL KEY `c`", true),
            ("`c` (`id`)", "`c` (((`id` + 1)))", true),
            ("int NOT NULL", "int GENERATED ALWAYS AS (1) STORED", true),
            ("InnoDB", "InnoDB /*!80016 ENCRYPTION='Y' */", true),
        ] {
            let expected = LoadPlan {
                allows_any_order,
                deferral: None,
            };
            assert_eq!(LoadPlan::of(&TABLE.replace(old, new)), expected, "{new}");
        }
    }
}
