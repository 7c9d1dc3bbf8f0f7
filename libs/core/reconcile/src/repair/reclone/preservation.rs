//! The checks that keep a reclone from losing data that the administrator did not agree to discard.

use std::collections::{BTreeMap, BTreeSet};

use bloodraven_group::names::format_name_list;
use bloodraven_group::probe_results::{ProbeResults, observation_of};
use bloodraven_group::site_data::has_discarded_data;
use bloodraven_group::view::recorded::count_transactions;
use bloodraven_group::{durability, fitness, gtids, primary, tail};
use bloodraven_gtid::GtidSet;
use bloodraven_types::annotation::ACCEPTED_DATA;
use bloodraven_types::fitness::SiteProblem;
use bloodraven_types::inspection::TableInventory;
use bloodraven_types::reclone::GIVEN_UP;
use bloodraven_types::{Group, Reclone, SiteName};

use super::donors::full_copy;
use super::{Survey, abbreviate};

const CONVERSION_ADVICE: &str = "convert them on the primary with ALTER TABLE … ENGINE=InnoDB, or drop them";

/// The tables of the sites that listed them.
pub type Inventories = BTreeMap<SiteName, TableInventory>;

/// The data that a reclone would lose, or has left out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataLoss {
    /// The primary has these tables of other engines.
    #[error("a clone copies only InnoDB tables, and would leave these empty: {}; {CONVERSION_ADVICE}", format_name_list(.0))]
    UncloneableTables(Vec<String>),
    /// The finished clone has these tables of other engines.
    #[error("a clone copies only InnoDB tables, and has left these empty: {}; {CONVERSION_ADVICE}", format_name_list(.0))]
    EmptiedTables(Vec<String>),
    /// The recipient has these tables, which replication may never have delivered to another site.
    #[error(
        "the site may have the only copy of tables that predate replication: {}; copy them to the primary or, if they are obsolete, \
         start the site with an empty data directory",
        format_name_list(.0)
    )]
    OnlyCopyOfTables(Vec<String>),
    /// These tables have far more rows on the recipient than on the primary.
    #[error(
        "the site may have the only copy of rows that predate replication, in {}; compare them with the primary's",
        format_name_list(.0)
    )]
    OnlyCopyOfRows(Vec<String>),
    /// The recipient has this many errant transactions of its own.
    #[error(
        "the site would assign the GTIDs of its {0} errant transactions again, and they are too many to reserve; start it \
         with an empty data directory, which gives it a new server_uuid"
    )]
    TooManyGtids(u128),
    /// The recipient has errant transactions with tags, and the controllers may not commit such GTIDs.
    #[error(
        "the site would assign its tagged GTIDs again, and the controllers' account needs TRANSACTION_GTID_TAG to reserve \
         them; run kubectl bloodraven prepare, or grant it on the primary"
    )]
    TaggedGtids,
    /// This replica of the primary has some of the recipient's errant transactions.
    #[error("site \"{0}\" has the same errant transactions, which would no longer be detected there; reclone it first")]
    SharedWithReplica(SiteName),
    /// The recipient has these tables, on which a clone fails after it has dropped others.
    #[error(
        "a clone cannot drop a table that has a backtick in its name: {}; rename it, or start the site with an empty data directory",
        format_name_list(.0)
    )]
    UndroppableTables(Vec<String>),
    /// The recipient has these read-only schemas, on which a clone fails after it has dropped other data.
    #[error(
        "a clone cannot drop a read-only schema: {}; run ALTER SCHEMA … READ ONLY = 0 on the primary or, if the site does not \
         replicate, start it with an empty data directory",
        format_name_list(.0)
    )]
    ReadOnlySchemas(Vec<String>),
    /// The recipient cannot decrypt these tablespaces, so it may lack the key with which a clone encrypts the new ones.
    #[error(
        "the site cannot decrypt {}, so a clone could fail after it has dropped the data; restore the keyring and restart the \
         server, or start it with a keyring and an empty data directory",
        format_name_list(.0)
    )]
    Undecryptable(Vec<String>),
    /// The primary's data is encrypted, and the recipient has no keyring.
    #[error(
        "the primary's data is encrypted and the site has no keyring, so a clone would fail after it has dropped the data; \
         configure a keyring (on MySQL 8.0, a component also needs performance_schema=ON) and restart the server"
    )]
    NoKeyring,
    /// The recipient has these errant transactions, which the request did not cover.
    #[error(
        "the site's errant transactions have changed since the request, and it may have their only copy: {}; to discard them, \
         request the reclone again",
        abbreviate(.0)
    )]
    UnconfirmedTransactions(String),
    /// No other replica has all transactions of the recipient. The text is the command that gives up the second copy.
    #[error(
        "the site is the only replica that has every acknowledged transaction; retry when another replica with complete data has \
         caught up, or {0}"
    )]
    OnlySecondCopy(String),
    /// The evidence does not suffice for an automatic reclone.
    #[error(
        "the site has tables or transactions that may exist nowhere else; check them, and then run kubectl bloodraven reclone"
    )]
    NeedsRequest,
}

/// Returns the donors from which a clone would have all of the primary's tables with their rows.
///
/// # Errors
/// If every clone would lose the rows of some tables.
pub fn check_tables(
    group: &Group,
    recipient: &SiteName,
    survey: &Survey,
    tables: &Inventories,
) -> Result<Vec<SiteName>, DataLoss> {
    let Some((primary, wanted)) = primary::observed(group).and_then(|site| tables.get_key_value(site)) else {
        return Ok(Vec::new());
    };
    if !wanted.uncloneable.is_empty() {
        return Err(DataLoss::UncloneableTables(
            wanted.uncloneable.iter().cloned().collect(),
        ));
    }
    if let Some(own) = tables.get(recipient) {
        check_recipient(own)?;
        if wanted.is_encrypted && !own.has_keyring {
            return Err(DataLoss::NoKeyring);
        }
    }
    // A recipient that does not replicate may only have missed a DROP TABLE, or have an errant CREATE TABLE. That
    // explanation is trusted if the primary is a full copy, or had all of the tables when it replaced the recipient.
    let is_current = fitness::status_of(group, recipient).is_some_and(|status| status.replicating)
        && survey.errant.is_empty()
        && has_complete_data(group, recipient);
    let of_primary = full_copy(group, primary);
    let had_all_tables = tail::replacement_of(group, recipient).is_some()
        && fitness::status_of(group, primary).is_some_and(|status| status.tables_verified)
        // Missing tables count as verified once an administrator has accepted them.
        && group.annotation(ACCEPTED_DATA).is_none();
    let may_have_more =
        full_copy(group, recipient) > of_primary && (is_current || of_primary.is_none() && !had_all_tables);
    let own = tables.get(recipient).filter(|_| may_have_more);
    let extra: BTreeSet<String> = own.map(|own| &own.innodb - &wanted.innodb).unwrap_or_default();
    let has_keyring = tables.get(recipient).is_none_or(|own| own.has_keyring);
    let has_all = |donor: &&SiteName| {
        tables.get(*donor).is_some_and(|has| {
            let can_send = has.undecryptable.is_empty() && (has_keyring || !has.is_encrypted);
            can_send
                && has.uncloneable.is_empty()
                && has.innodb.is_superset(&wanted.innodb)
                && has.innodb.is_superset(&extra)
        })
    };
    let donors: Vec<SiteName> = survey.donors.iter().filter(has_all).cloned().collect();
    if donors.is_empty() && !extra.is_empty() {
        return Err(DataLoss::OnlyCopyOfTables(extra.into_iter().collect()));
    }
    Ok(donors)
}

/// Checks that a clone can replace all of its recipient's data.
///
/// # Errors
/// If the clone would fail after it has dropped some of the data.
pub fn check_recipient(tables: &TableInventory) -> Result<(), DataLoss> {
    if !tables.undecryptable.is_empty() {
        return Err(DataLoss::Undecryptable(tables.undecryptable.clone()));
    }
    if !tables.read_only_schemas.is_empty() {
        return Err(DataLoss::ReadOnlySchemas(
            tables.read_only_schemas.iter().cloned().collect(),
        ));
    }
    // `@0060` is a backtick in the file name encoding.
    let names = tables.innodb.iter().map(|name| name.replace("@0060", "`"));
    let undroppable: Vec<String> = names.filter(|name| name.contains('`')).collect();
    if undroppable.is_empty() {
        Ok(())
    } else {
        Err(DataLoss::UndroppableTables(undroppable))
    }
}

/// Checks the tables of a finished clone.
///
/// # Errors
/// If a table of another engine was created during the clone, or was not visible before it.
pub fn check_clone(tables: &TableInventory) -> Result<(), DataLoss> {
    match [&tables.uncloneable, &tables.emptied]
        .into_iter()
        .find(|names| !names.is_empty())
    {
        Some(names) => Err(DataLoss::EmptiedTables(names.iter().cloned().collect())),
        None => Ok(()),
    }
}

/// Checks before every attempt that the request covers the site's errant transactions. A failed attempt may have left
/// the data intact, and a failover may since have promoted a site that lacks some of it.
///
/// # Errors
/// If the site has other errant transactions than those that the administrator confirmed.
pub fn check_discarded(group: &Group, reclone: &Reclone, survey: &Survey) -> Result<(), DataLoss> {
    let mut errant = survey.errant.without(GIVEN_UP.as_uuid());
    // An attempt stops replication, after which the primary's commits in progress appear errant.
    let primary = primary::observed(group).and_then(|site| fitness::status_of(group, site)?.server_uuid);
    if let Some(primary) = primary.filter(|_| has_discarded_data(&survey.errant)) {
        errant = errant.without(primary.as_uuid());
    }
    let is_confirmed = match &reclone.discarded_gtid {
        Some(confirmed) => confirmed
            .parse::<GtidSet>()
            .is_ok_and(|confirmed| confirmed.contains(&errant)),
        None => count_transactions(&errant) <= reclone.discarded_transaction_count,
    };
    if is_confirmed {
        Ok(())
    } else {
        Err(DataLoss::UnconfirmedTransactions(errant.to_string()))
    }
}

/// Whether an emergency failover might need transactions that the recipient has acknowledged.
pub fn needs_second_copy(group: &Group, recipient: &SiteName, survey: &Survey) -> bool {
    let quorum = primary::observed(group).and_then(|primary| durability::observed_quorum(group, primary));
    quorum.is_some_and(|quorum| quorum.ackers.contains(recipient))
        && survey.errant.is_empty()
        && has_complete_data(group, recipient)
}

/// Checks that the recipient's transactions, `held`, would survive the loss of the primary during the clone.
///
/// # Errors
/// If no other replica with complete data has received them.
pub fn check_second_copy(
    group: &Group,
    recipient: &SiteName,
    held: &GtidSet,
    answers: &ProbeResults,
) -> Result<(), DataLoss> {
    let has_copy = |site: &SiteName| {
        let received = observation_of(answers, site).and_then(gtids::executed_or_received);
        site != recipient
            && primary::observed(group) != Some(site)
            && has_complete_data(group, site)
            && received.is_some_and(|received| received.contains(held))
    };
    if held.is_empty() || answers.keys().any(has_copy) {
        Ok(())
    } else {
        Err(DataLoss::OnlySecondCopy(durability::waiver_advice(group)))
    }
}

fn has_complete_data(group: &Group, site: &SiteName) -> bool {
    let is_about_data = |problem: &SiteProblem| fitness::is_persistent(problem) || fitness::skips_changes(problem);
    fitness::status_of(group, site).is_none_or(durability::can_replicate)
        && !fitness::recorded_problems(group, site).iter().any(is_about_data)
}
