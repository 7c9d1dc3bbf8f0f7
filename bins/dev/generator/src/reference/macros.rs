//! Parses the bodies of macro calls, which `syn` leaves as tokens.

use syn::ext::IdentExt as _;
use syn::parse::discouraged::Speculative as _;
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Expr, Ident, Lit, LitStr, Token, token};

/// An argument of a `metrics` or `tracing` macro: `value`, `"key" => value`, `key = %value` or `target: value`.
pub(super) struct Argument {
    /// The name of the label or field, if the argument has one.
    pub(super) key: Option<String>,
    /// `None` for a setting of the macro itself, such as `target:`.
    value: Option<Expr>,
}

impl Argument {
    /// The text of an argument that is only a string literal.
    pub(super) fn text(&self) -> Option<String> {
        string_literal(self.value.as_ref().filter(|_| self.key.is_none())?)
    }

    /// The last segment of an argument that is a path.
    pub(super) fn identifier(&self) -> Option<String> {
        let Some(Expr::Path(value)) = &self.value else {
            return None;
        };
        Some(value.path.segments.last()?.ident.unraw().to_string())
    }

    /// The name under which `tracing` records the argument.
    pub(super) fn field_name(&self) -> Option<String> {
        self.key.clone().or_else(|| self.identifier())
    }
}

impl Parse for Argument {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        if input.peek(Ident) && input.peek2(Token![:]) && !input.peek2(Token![::]) {
            input.parse::<Ident>()?;
            input.parse::<Token![:]>()?;
            input.parse::<Expr>()?;
            return Ok(Self { key: None, value: None });
        }
        let ahead = input.fork();
        let key = parse_key(&ahead).ok();
        if key.is_some() {
            input.advance_to(&ahead);
        }
        input.parse::<Option<Token![%]>>()?;
        input.parse::<Option<Token![?]>>()?;
        let value = Some(input.parse()?);
        Ok(Self { key, value })
    }
}

/// Parses a literal or dotted name, and the `=` or `=>` after it.
fn parse_key(input: ParseStream<'_>) -> syn::Result<String> {
    let key = if input.peek(LitStr) {
        input.parse::<LitStr>()?.value()
    } else {
        let names = Punctuated::<Ident, Token![.]>::parse_separated_nonempty_with(input, Ident::parse_any)?;
        let names: Vec<String> = names.iter().map(|name| name.unraw().to_string()).collect();
        names.join(".")
    };
    if input.peek(Token![==]) {
        return Err(input.error("a comparison has no key"));
    }
    if input.parse::<Option<Token![=>]>>()?.is_none() {
        input.parse::<Token![=]>()?;
    }
    Ok(key)
}

/// Finds the expressions in a body of any syntax, such as that of `select!` or `json!`, and skips all other tokens.
pub(super) fn find_expressions(input: ParseStream<'_>) -> syn::Result<Vec<Expr>> {
    let mut found = Vec::new();
    while !input.is_empty() {
        let ahead = input.fork();
        if let Ok(expression) = ahead.parse() {
            input.advance_to(&ahead);
            found.push(expression);
            continue;
        }
        let content;
        if input.peek(token::Brace) {
            syn::braced!(content in input);
        } else if input.peek(token::Bracket) {
            syn::bracketed!(content in input);
        } else if input.peek(token::Paren) {
            syn::parenthesized!(content in input);
        } else {
            input.step(|cursor| cursor.token_tree().ok_or_else(|| cursor.error("expected a token")))?;
            continue;
        }
        found.extend(find_expressions(&content)?);
    }
    Ok(found)
}

/// The value of a string literal, which rustfmt may have wrapped in a block.
pub(super) fn string_literal(expression: &Expr) -> Option<String> {
    if let Expr::Block(block) = expression
        && let [syn::Stmt::Expr(only, None)] = block.block.stmts.as_slice()
    {
        return string_literal(only);
    }
    if let Expr::Lit(literal) = expression
        && let Lit::Str(text) = &literal.lit
    {
        return Some(text.value());
    }
    None
}
