//! The runbook, embedded so that it works offline and matches this release.

const RUNBOOK: &str = include_str!("../../../../k8s/runbook.md");

/// The title and text of each section.
pub(crate) fn sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    RUNBOOK
        .split("\n## ")
        .skip(1)
        .filter_map(|section| section.split_once('\n'))
}

/// The section with this title, or to which a link such as `k8s/runbook.md#mysqlfailedover` leads.
pub(crate) fn find(link: &str) -> Option<(&'static str, &'static str)> {
    let wanted = anchor(link.rsplit('#').next()?);
    sections().find(|(title, _)| anchor(title) == wanted)
}

pub(crate) fn anchor(title: &str) -> String {
    title.to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::find;

    /// A section is found by the alert's name, by its anchor and by a whole link.
    #[test]
    fn a_section_has_several_names() {
        for name in ["MysqlFailedOver", "mysqlfailedover", "k8s/runbook.md#mysqlfailedover"] {
            assert_eq!(find(name).unwrap().0, "MysqlFailedOver");
        }
        assert_eq!(find("failed"), None);
    }
}
