//! Parses the sources of the deployed crates with `syn`, and indexes their constants, values and macro calls.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use bloodraven_tasks::Workspace;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, BinOp, Expr, Ident, Meta, Pat, Token};

use super::macros::{Argument, find_expressions, string_literal};

/// The index of one source file, without its `#[cfg(test)]` items.
#[derive(Default)]
pub(super) struct Source {
    /// The path in the checkout.
    pub(super) path: PathBuf,
    pub(super) constants: Vec<Constant>,
    /// The paths in expressions, shortened to two segments, such as `Reason::TargetLost`. Paths in patterns and
    /// comparisons are left out, because they do not produce a value.
    pub(super) values: BTreeSet<String>,
    /// The `values` of each free function.
    pub(super) functions: BTreeMap<String, BTreeSet<String>>,
    /// The variant and text of each match arm of the form `Enum::Variant => "text"`.
    pub(super) variant_texts: Vec<(String, String)>,
    /// Each macro call, with the variants that its enclosing match arms match.
    macros: Vec<(syn::Macro, Vec<String>)>,
    /// The modules that are in other files, relative to this module's directory.
    modules: Vec<PathBuf>,
}

/// A constant.
pub(super) struct Constant {
    pub(super) name: String,
    /// The doc comment, joined into one line.
    pub(super) doc: String,
    /// The value if it is a string literal.
    text: Option<String>,
    /// The string literals in the value if it is an array or slice.
    pub(super) strings: Vec<String>,
}

/// A call of a `metrics` or `tracing` macro.
pub(super) struct Call<'a> {
    pub(super) arguments: Vec<Argument>,
    /// The variants that the enclosing match arms match.
    pub(super) variants: &'a [String],
}

/// Reads the deployed crates, one after another. Tools are one level deeper, in `bins/dev`.
pub(super) fn read_deployed(workspace: &Workspace) -> anyhow::Result<Vec<Source>> {
    let mut roots = Vec::new();
    for kind in [
        "bins",
        "libs/adapters",
        "libs/control",
        "libs/core",
        "libs/formats",
        "libs/process",
    ] {
        for entry in std::fs::read_dir(workspace.path(kind)).with_context(|| format!("reading {kind}"))? {
            let dir = Path::new(kind).join(entry.with_context(|| format!("reading {kind}"))?.file_name());
            roots.extend(["src/lib.rs", "src/main.rs"].map(|root| dir.join(root)));
        }
    }
    roots.retain(|root| workspace.path(root).is_file());
    roots.sort();
    let mut sources = Vec::new();
    for root in roots {
        read_module(workspace, &root, &root.with_file_name(""), &mut sources)?;
    }
    Ok(sources)
}

/// Reads a module and its submodules, which are in `dir`.
fn read_module(workspace: &Workspace, file: &Path, dir: &Path, sources: &mut Vec<Source>) -> anyhow::Result<()> {
    let source = Source::read(workspace, file)?;
    for module in &source.modules {
        let dir = dir.join(module);
        let flat = Some(dir.with_extension("rs")).filter(|file| workspace.path(file).is_file());
        let file = flat.unwrap_or_else(|| dir.join("mod.rs"));
        read_module(workspace, &file, &dir, sources)?;
    }
    sources.push(source);
    Ok(())
}

impl Source {
    /// Reads and indexes one file of the checkout.
    pub(super) fn read(workspace: &Workspace, path: &Path) -> anyhow::Result<Self> {
        let code = std::fs::read_to_string(workspace.path(path));
        let code = code.with_context(|| format!("reading {}", path.display()))?;
        Self::parse(path, &code).with_context(|| format!("parsing {}", path.display()))
    }

    fn parse(path: &Path, code: &str) -> syn::Result<Self> {
        let mut indexer = Indexer::default();
        indexer.source.path = path.to_owned();
        indexer.visit_file(&syn::parse_file(code)?);
        indexer.error.map_or(Ok(indexer.source), Err)
    }

    #[cfg(test)]
    pub(super) fn of(code: &str) -> Self {
        Self::parse(Path::new("libs/x/src/lib.rs"), code).unwrap()
    }

    pub(super) fn is_in_same_crate(&self, other: &Self) -> bool {
        self.path.iter().take(2).eq(other.path.iter().take(2))
    }

    /// Parses the arguments of every call of the macro `name`.
    pub(super) fn parse_calls(&self, name: &str) -> anyhow::Result<Vec<Call<'_>>> {
        let mut calls = Vec::new();
        for (call, variants) in self.macros.iter().filter(|(call, _)| ends_with(&call.path, name)) {
            let arguments = call
                .parse_body_with(Punctuated::<Argument, Token![,]>::parse_terminated)
                .with_context(|| format!("{}: cannot parse {name}!({})", self.path.display(), call.tokens))?;
            let arguments = arguments.into_iter().collect();
            calls.push(Call { arguments, variants });
        }
        Ok(calls)
    }
}

impl Constant {
    /// The value, if it is a string literal that starts with `prefix`.
    pub(super) fn text_with_prefix(&self, prefix: &str) -> Option<&str> {
        self.text.as_deref().filter(|text| text.starts_with(prefix))
    }

    fn new(name: &Ident, attributes: &[Attribute], mut value: &Expr) -> Self {
        let doc = attributes.iter().filter(|attribute| attribute.path().is_ident("doc"));
        let lines: Vec<String> = doc
            .filter_map(|attribute| string_literal(&attribute.meta.require_name_value().ok()?.value))
            .map(|line| line.trim().to_owned())
            .collect();
        if let Expr::Reference(reference) = value {
            value = &reference.expr;
        }
        let mut strings = Vec::new();
        if let Expr::Array(array) = value {
            strings.extend(array.elems.iter().filter_map(string_literal));
        }
        Self {
            name: name.to_string(),
            doc: lines.join(" "),
            text: string_literal(value),
            strings,
        }
    }
}

/// Builds a [`Source`]. The other fields describe the code around the visited node.
#[derive(Default)]
struct Indexer {
    source: Source,
    error: Option<syn::Error>,
    inline_modules: PathBuf,
    self_type: Option<String>,
    variants: Vec<String>,
    is_in_comparison: bool,
}

impl Indexer {
    /// The last two segments of a path, with `Self` resolved.
    fn shorten(&self, path: &syn::Path) -> String {
        let segments = path.segments.iter().skip(path.segments.len().saturating_sub(2));
        let names = segments.map(|segment| match &self.self_type {
            Some(name) if segment.ident == "Self" => name.clone(),
            Some(_) | None => segment.ident.to_string(),
        });
        names.collect::<Vec<_>>().join("::")
    }

    fn record_value(&mut self, path: &syn::Path) {
        if !self.is_in_comparison {
            self.source.values.insert(self.shorten(path));
        }
    }

    /// The variants that a pattern matches at its top level.
    fn find_variants(&self, pattern: &Pat) -> Vec<String> {
        if let Pat::Or(or) = pattern {
            or.cases.iter().flat_map(|case| self.find_variants(case)).collect()
        } else if let Pat::Path(syn::PatPath { path, .. })
        | Pat::Struct(syn::PatStruct { path, .. })
        | Pat::TupleStruct(syn::PatTupleStruct { path, .. }) = pattern
        {
            vec![self.shorten(path)]
        } else {
            Vec::new()
        }
    }
}

impl<'ast> Visit<'ast> for Indexer {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if is_test_only(&module.attrs) {
            return;
        }
        self.inline_modules.push(module.ident.to_string());
        if module.content.is_none() {
            self.source.modules.push(self.inline_modules.clone());
        }
        visit::visit_item_mod(self, module);
        self.inline_modules.pop();
    }

    fn visit_item_impl(&mut self, block: &'ast syn::ItemImpl) {
        if is_test_only(&block.attrs) {
            return;
        }
        let outer = self.self_type.take();
        if let syn::Type::Path(name) = &*block.self_ty {
            self.self_type = name.path.segments.last().map(|segment| segment.ident.to_string());
        }
        visit::visit_item_impl(self, block);
        self.self_type = outer;
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        if is_test_only(&function.attrs) {
            return;
        }
        let outer = std::mem::take(&mut self.source.values);
        visit::visit_item_fn(self, function);
        let own = std::mem::replace(&mut self.source.values, outer);
        self.source.values.extend(own.iter().cloned());
        self.source.functions.insert(function.sig.ident.to_string(), own);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        if !is_test_only(&function.attrs) {
            visit::visit_impl_item_fn(self, function);
        }
    }

    fn visit_item_const(&mut self, item: &'ast syn::ItemConst) {
        if !is_test_only(&item.attrs) {
            let constant = Constant::new(&item.ident, &item.attrs, &item.expr);
            self.source.constants.push(constant);
            self.visit_expr(&item.expr);
        }
    }

    fn visit_impl_item_const(&mut self, item: &'ast syn::ImplItemConst) {
        if !is_test_only(&item.attrs) {
            let constant = Constant::new(&item.ident, &item.attrs, &item.expr);
            self.source.constants.push(constant);
            self.visit_expr(&item.expr);
        }
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        let variants = self.find_variants(&arm.pat);
        if let Some(text) = string_literal(&arm.body) {
            let texts = variants.iter().map(|variant| (variant.clone(), text.clone()));
            self.source.variant_texts.extend(texts);
        }
        let outer = self.variants.len();
        self.variants.extend(variants);
        self.visit_expr(&arm.body);
        self.variants.truncate(outer);
    }

    // `syn` represents a unit variant in a pattern as an expression, which would count as a value.
    fn visit_pat(&mut self, _: &'ast Pat) {}

    fn visit_expr(&mut self, expression: &'ast Expr) {
        let outer = self.is_in_comparison;
        self.is_in_comparison |= is_comparison(expression);
        if let Expr::Path(syn::ExprPath { path, .. }) | Expr::Struct(syn::ExprStruct { path, .. }) = expression {
            self.record_value(path);
        }
        visit::visit_expr(self, expression);
        self.is_in_comparison = outer;
    }

    fn visit_macro(&mut self, call: &'ast syn::Macro) {
        if ends_with(&call.path, "matches") || ends_with(&call.path, "macro_rules") {
            return;
        }
        self.source.macros.push((call.clone(), self.variants.clone()));
        match call.parse_body_with(find_expressions) {
            Ok(expressions) => expressions.iter().for_each(|expression| self.visit_expr(expression)),
            Err(error) => self.error = Some(error),
        }
    }
}

fn is_comparison(expression: &Expr) -> bool {
    matches!(expression, Expr::Binary(binary) if matches!(binary.op, BinOp::Eq(_) | BinOp::Ne(_)))
        || matches!(expression, Expr::MethodCall(call) if call.method == "contains")
}

fn is_test_only(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        matches!(&attribute.meta, Meta::List(list) if list.path.is_ident("cfg") && list.tokens.to_string() == "test")
    })
}

fn ends_with(path: &syn::Path, name: &str) -> bool {
    path.segments.last().is_some_and(|segment| segment.ident == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A constructed value counts, also inside a macro. A value in a pattern, comparison, string, comment or test does
    /// not.
    #[test]
    fn only_expressions_count() {
        let cases = [
            ("fn f() -> Reason { Reason::Late }", true),
            ("failed(enums::Reason::Late, detail)", true),
            ("match cause { Cause::Slow => Reason::Late, }", true),
            ("let reason = Reason::Late;", true),
            ("Reason::Late { by: 1 }", true),
            ("impl Reason { fn f() -> Self { Self::Late } }", true),
            ("vec![Reason::Late; 2]", true),
            ("json!({ \"a\": [{ \"b\": Reason::Late }] })", true),
            ("select! { biased; _ = tick() => { fail(Reason::Late) } }", true),
            ("match reason { Reason::Late => 1, }", false),
            ("match pair { (_, Some(Reason::Late | Reason::Odd)) => 2 }", false),
            ("matches!(reason, Reason::Late | Reason::Odd)", false),
            ("if let Some(Reason::Late) = reason { go() }", false),
            ("let Reason::Late = reason else { return };", false),
            ("Reason::Late == reason", false),
            ("reason != Some(Reason::Late)", false),
            ("warnings.contains(&Reason::Late)", false),
            ("Reason::LateAgain", false),
            ("/* Reason::Late */ \"Reason::Late\"", false),
            ("#[cfg(test)] mod any { const A: Reason = Reason::Late; }", false),
        ];
        for (code, expected) in cases {
            let source = Source::of(&format!("fn outer() {{ {code} }}"));
            assert_eq!(source.values.contains("Reason::Late"), expected, "{code}");
        }
    }

    /// Modules in other files are followed, also from inside an inline module, unless only tests use them.
    #[test]
    fn test_modules_are_not_followed() {
        let source = Source::of("mod a; mod b { mod c; } #[cfg(test)] mod fixture;");
        assert_eq!(source.modules, [Path::new("a"), Path::new("b/c")]);
    }
}
