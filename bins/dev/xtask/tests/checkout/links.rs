//! Links into and within the documentation.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The paths and contents of the checkout's text files.
fn files() -> impl Iterator<Item = (String, String)> {
    let listed = Command::new("git")
        .arg("ls-files")
        .current_dir(root())
        .output()
        .unwrap();
    assert!(listed.status.success(), "this test needs a Git checkout");
    let paths: Vec<String> = String::from_utf8(listed.stdout)
        .unwrap()
        .lines()
        .map(str::to_owned)
        .collect();
    let read = |path: String| Some((path.clone(), std::fs::read_to_string(root().join(path)).ok()?));
    paths.into_iter().filter_map(read)
}

/// The anchors that GitHub gives to a page's headings.
fn anchors(page: &str) -> Vec<String> {
    let (mut anchors, mut heading) = (Vec::new(), String::new());
    for event in Parser::new(page) {
        if let Event::Start(Tag::Heading { .. }) = event {
            heading.clear();
        } else if let Event::Text(text) | Event::Code(text) = event {
            heading += &text;
        } else if let Event::End(TagEnd::Heading(_)) = event {
            let anchor = heading.to_lowercase().replace(' ', "-");
            anchors.push(anchor.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), ""));
        }
    }
    anchors
}

fn exists(file: &Path, anchor: &str) -> bool {
    let has_anchor = |page: String| anchors(&page).iter().any(|found| found == anchor);
    file.exists() && (anchor.is_empty() || std::fs::read_to_string(file).is_ok_and(has_anchor))
}

/// Every relative link and image of every page leads to a file, and to a heading if it has an anchor.
#[test]
fn links_between_pages_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for (path, text) in files().filter(|(path, _)| Path::new(path).extension().is_some_and(|end| end == "md")) {
        for event in Parser::new_ext(&text, Options::ENABLE_TABLES) {
            if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
                && !dest_url.contains("://")
            {
                let (file, anchor) = dest_url.split_once('#').unwrap_or((&dest_url, ""));
                let page = root().join(&path);
                let target = if file.is_empty() {
                    page
                } else {
                    page.with_file_name(file)
                };
                checked += 1;
                broken.extend((!exists(&target, anchor)).then(|| format!("{path}: {dest_url}")));
            }
        }
    }
    assert!(checked > 0 && broken.is_empty(), "{broken:#?}");
}

/// Every page of the manual that a message, an alert or a comment names exists, with its anchor.
#[test]
fn pages_named_in_code_exist() {
    let (mut checked, mut broken) = (0, Vec::new());
    for (path, text) in files() {
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"/.#-".contains(letter));
        for word in words.filter(|word| word.starts_with("k8s/")) {
            if let Some((page, anchor)) = word.split_once(".md") {
                checked += 1;
                let is_found = exists(&root().join(format!("{page}.md")), anchor.trim_matches(['#', '.']));
                broken.extend((!is_found).then(|| format!("{path}: {word}")));
            }
        }
    }
    assert!(checked > 0 && broken.is_empty(), "{broken:#?}");
}
