//! Limits import cycles, because files or modules that import each other can only be understood together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context;

/// The maximum number of files in a cycle. Small cycles are normal, such as an error and the types that it mentions.
const MAX_CYCLE_FILES: usize = 4;

/// The imports of each file of a crate, as paths below the crate: `layers::check`.
type Imports = BTreeMap<String, Vec<String>>;

/// Reports a crate's oversized cycles of files and all cycles of its top-level modules. `source` is its `src` directory.
pub(crate) fn problems(name: &str, source: &Path) -> anyhow::Result<Vec<String>> {
    let mut files = Imports::new();
    // A crate may consist of tests.
    if source.is_dir() {
        read_directory(source, "", &mut files)?;
    }
    let too_large = cycles(&files).into_iter().filter(|cycle| cycle.len() > MAX_CYCLE_FILES);
    let mut found = Vec::from_iter(too_large.map(|cycle| {
        let (number, files) = (cycle.len(), cycle.join(", "));
        format!(
            "{name}: {number} files form an import cycle (limit {MAX_CYCLE_FILES}); move the shared items to a separate file: {files}"
        )
    }));
    // A binary's root exports nothing.
    let root = std::fs::read_to_string(source.join("lib.rs")).unwrap_or_default();
    found.extend(cycles(&top_level_imports(&files, &root)).into_iter().map(|cycle| {
        let modules = cycle.join(", ");
        format!("{name}: these modules import each other; move what they share into a module below them: {modules}")
    }));
    Ok(found)
}

fn cycles(files: &Imports) -> BTreeSet<Vec<String>> {
    let reached: BTreeMap<_, _> = files.keys().map(|file| (file, reached_from(file, files))).collect();
    let cycle = |(file, there): (&&String, &BTreeSet<&String>)| -> Vec<String> {
        let leads_back = |other: &&&String| reached.get(**other).is_some_and(|back| back.contains(*file));
        there.iter().filter(leads_back).map(ToString::to_string).collect()
    };
    reached.iter().map(cycle).filter(|cycle| cycle.len() > 1).collect()
}

/// The imports between the top-level modules. An item that the crate's `root` re-exports counts for the module that defines it.
fn top_level_imports(files: &Imports, root: &str) -> Imports {
    let statements = root
        .split("\npub use ")
        .skip(1)
        .filter_map(|rest| rest.split(';').next());
    let exported = Vec::from_iter(statements.flat_map(leaves));
    let top_level = |path: &str| {
        let first = path.split("::").nth(1)?;
        let is_module = files.contains_key(&format!("::{first}"));
        let export = exported
            .iter()
            .find(|export| !is_module && export.ends_with(&format!("::{first}")));
        let module = export.and_then(|export| export.split("::").next());
        Some(format!("::{}", module.unwrap_or(first)))
    };
    let mut modules = Imports::new();
    for (file, imports) in files {
        if let Some(module) = top_level(file).filter(|_| !file.ends_with("tests")) {
            let imported = imports.iter().filter_map(|path| top_level(path));
            modules.entry(module).or_default().extend(imported);
        }
    }
    modules
}

fn read_directory(dir: &Path, above: &str, files: &mut Imports) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let module = match name.as_str() {
            "lib" | "main" | "mod" => above.to_owned(),
            _ => format!("{above}::{name}"),
        };
        if path.is_dir() {
            read_directory(&path, &module, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            let imported = imports(&module, &text);
            files.entry(module).or_default().extend(imported);
        }
    }
    Ok(())
}

/// Returns the paths that a file imports with `use` or names in code, excluding re-exports and tests.
fn imports(module: &str, text: &str) -> Vec<String> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let statements = code.split("\nuse ").skip(1).filter_map(|rest| rest.split(';').next());
    let leaves = statements.flat_map(leaves).chain(paths_in_code(code));
    let absolute = leaves.map(|leaf| {
        let (mut base, mut rest) = (module, leaf.as_str());
        while let Some(below) = rest.strip_prefix("super::") {
            (base, rest) = (base.rsplit_once("::").map_or("", |(above, _)| above), below);
        }
        rest.strip_prefix("crate")
            .map_or_else(|| format!("{base}::{rest}"), str::to_owned)
    });
    absolute.collect()
}

/// Returns the paths outside comments and imports: a file can call `cut::prepare()` in a child module without `use`.
fn paths_in_code(code: &str) -> impl Iterator<Item = String> {
    let mut in_import = false;
    let lines = code.lines().map(str::trim).filter(move |line| {
        let is_import = in_import || line.split(' ').take(2).any(|word| word == "use");
        in_import = is_import && !line.ends_with(';') && !line.starts_with("//");
        !is_import && !line.starts_with("//")
    });
    let words = lines.flat_map(|line| line.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter)));
    words.filter(|word| word.contains("::")).map(str::to_owned)
}

/// The paths of an import: `a::{b, c::d}` has two.
fn leaves(tree: &str) -> Vec<String> {
    let Some((above, below)) = tree.trim().strip_suffix('}').and_then(|tree| tree.split_once('{')) else {
        return vec![tree.trim().to_owned()];
    };
    let mut depth = 0;
    let parts = below.split(|character| {
        depth += i32::from(character == '{') - i32::from(character == '}');
        character == ',' && depth == 0
    });
    let parts = parts.filter(|part| !part.trim().is_empty()).flat_map(leaves);
    parts.map(|leaf| format!("{above}{leaf}")).collect()
}

fn reached_from<'a>(file: &str, files: &'a Imports) -> BTreeSet<&'a String> {
    let (mut reached, mut waiting) = (BTreeSet::new(), vec![file]);
    while let Some(imports) = waiting.pop().and_then(|file| files.get(file)) {
        for path in imports {
            // Find the longest prefix of the path that is a file. A path into another crate matches none, or the root.
            let ends = path.rmatch_indices("::").map(|(end, _)| end);
            let mut beginnings = [path.len()].into_iter().chain(ends).filter_map(|end| path.get(..end));
            let next = beginnings.find_map(|beginning| files.get_key_value(beginning));
            waiting.extend(
                next.filter(|(next, _)| reached.insert(*next))
                    .map(|(next, _)| next.as_str()),
            );
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All import forms are parsed; re-exports and comments are ignored.
    #[test]
    fn imports_are_read() {
        let text = "\nuse crate::{a::{One, Two}, e};\nuse super::f::Four;\npub use crate::{\ng::Five,\n};\n// May use crate::h;\ni::six();";
        let expected = ["::a::One", "::a::Two", "::e", "::b::f::Four", "::b::c::i::six"];
        assert_eq!(imports("::b::c", text), expected);
    }

    /// Modules that import each other are found although no two files do, also through a re-export of the root.
    #[test]
    fn cycles_of_modules_are_found() {
        let files = [
            ("::a", ""),
            ("::a::x", "::b::Y"),
            ("::b", ""),
            ("::b::z", "::Item"),
            ("::c", "::a::x::X"),
        ];
        let files = Imports::from(files.map(|(file, import)| (file.to_owned(), vec![import.to_owned()])));
        assert_eq!(cycles(&files).len(), 0);
        assert_eq!(cycles(&top_level_imports(&files, "")).len(), 0);
        let found = cycles(&top_level_imports(&files, "\npub use a::{Item, Other};"));
        assert_eq!(Vec::from_iter(found), [["::a", "::b"]]);
    }
}
