//! The runbook as the web console shows it.

use std::collections::BTreeMap;

use pulldown_cmark::{Event, Options, Parser, Tag};
use serde_json::{Value, json};

use crate::output::runbook::{self, anchor};

/// Each section by its anchor. A section is a tree of elements, because the page never parses markup.
pub(super) fn sections() -> BTreeMap<String, Value> {
    let parse = |(title, text): (&str, &str)| {
        let children = nodes(&mut Parser::new_ext(text, Options::ENABLE_TABLES));
        (anchor(title), json!({ "title": title, "children": children }))
    };
    runbook::sections().map(parse).collect()
}

/// A link such as `k8s/runbook.md#mysqlfailedover`, with the title of its section.
pub(super) fn titled_link(link: &str) -> Value {
    json!({ "link": link, "title": runbook::find(link).map_or(link, |(title, _)| title) })
}

/// Reads up to the end of the enclosing element.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the runbook uses a small part of Markdown"
)]
fn nodes(parser: &mut Parser<'_>) -> Vec<Value> {
    let mut found = Vec::new();
    while let Some(event) = parser.next() {
        found.push(match event {
            Event::End(_) => break,
            Event::Text(text) | Event::InlineHtml(text) => json!(*text),
            Event::Code(text) => json!({ "tag": "code", "children": [*text] }),
            Event::Start(Tag::Link { dest_url, .. }) => json!({ "link": *dest_url, "children": nodes(parser) }),
            Event::Start(tag) => {
                let tag = match tag {
                    Tag::Paragraph => "p",
                    Tag::Heading { .. } => "h3",
                    Tag::CodeBlock(_) => "pre",
                    Tag::List(Some(_)) => "ol",
                    Tag::List(None) => "ul",
                    Tag::Item => "li",
                    Tag::Table(_) => "table",
                    Tag::TableHead | Tag::TableRow => "tr",
                    Tag::TableCell => "td",
                    Tag::Strong => "strong",
                    Tag::Emphasis => "em",
                    _ => "span",
                };
                json!({ "tag": tag, "children": nodes(parser) })
            }
            _ => json!(" "),
        });
    }
    found
}
