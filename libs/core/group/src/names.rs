//! Lists of names in messages.

/// The maximum number of names listed. The rest are only counted.
const MAX_LISTED_NAMES: usize = 10;

/// Joins the first few names and counts the rest.
pub fn format_name_list(names: &[String]) -> String {
    let mut shown: Vec<&str> = names.iter().take(MAX_LISTED_NAMES).map(String::as_str).collect();
    let more = names.len().saturating_sub(MAX_LISTED_NAMES);
    let rest = format!("{more} more");
    if more > 0 {
        shown.push(&rest);
    }
    shown.join(", ")
}
