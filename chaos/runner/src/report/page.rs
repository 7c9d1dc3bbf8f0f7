//! The report as a self-contained HTML page: a table of all scenarios, then a chart for each, failures first.

use std::fmt::Write;
use std::time::Duration;

use super::{chart, escape};
use crate::outcome::{Outcome, Result, Verdict};

/// Renders the page.
pub(super) fn write(outcomes: &[Outcome], took: Duration) -> String {
    let mut sorted: Vec<&Outcome> = outcomes.iter().collect();
    sorted.sort_by_key(|outcome| match outcome.result {
        Result::Failed(_) => 0,
        Result::Inconclusive(_) => 1,
        Result::Passed => 2,
    });
    let rows: String = sorted.iter().map(|outcome| row(outcome)).collect();
    let articles: String = sorted.iter().map(|outcome| article(outcome)).collect();
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\n\
         <title>Bloodraven: chaos</title>\n<style>\n{}</style>\n<h1>Chaos test results</h1>\n{}\n\
         <div class=\"table\"><table><tr><th>scenario<th>result<th class=\"number\">duration<th class=\"number\">two writers<th class=\"number\">gone<th class=\"number\">stolen\
         <th class=\"number\">outage p50<th class=\"number\">p99<th class=\"number\">recovery</tr>\n{rows}</table></div>\n{articles}</html>\n",
        include_str!("page.css"),
        summary(outcomes, took)
    )
}

/// Summarizes the pass count, total duration and write outages.
fn summary(outcomes: &[Outcome], took: Duration) -> String {
    let passed = outcomes
        .iter()
        .filter(|outcome| outcome.result == Result::Passed)
        .count();
    let verdicts = || outcomes.iter().filter_map(|outcome| outcome.verdict.as_ref());
    let mut outages: Vec<f64> = verdicts().map(|verdict| verdict.without_writer_s).collect();
    outages.sort_by(f64::total_cmp);
    let at = |percent: usize| outages.get((outages.len() * percent / 100).min(outages.len().saturating_sub(1)));
    let sum = |value: fn(&Verdict) -> f64| verdicts().map(value).fold(0.0, |sum, value| sum + value);
    format!(
        "<p>{passed} of {} passed. Total time: {:.0} minutes. Write outage: p50 {:.1} s, p99 {:.1} s. \
         Two writers: {:.3} s in total. Acknowledged writes gone: {}, stolen (their id was reused for another row): {}. \
         A scenario passes with such writes only after an emergency failover with Async, and only up to the number that the lost primary reports.</p>\n\
         <p>Green bars: writes that a site acknowledged; the thick line below them: its server was writable. Blue: the site holds the write lease, according to the API server. Yellow: a fault \
         is active. Red: two sites accepted writes at once.</p>",
        outcomes.len(),
        took.as_secs_f64() / 60.0,
        at(50).copied().unwrap_or_default(),
        at(99).copied().unwrap_or_default(),
        sum(|verdict| verdict.overlap_s),
        verdicts().map(|verdict| verdict.gone).sum::<u64>(),
        verdicts().map(|verdict| verdict.stolen).sum::<u64>(),
    )
}

fn row(outcome: &Outcome) -> String {
    let name = escape(&outcome.name);
    let mut row = format!(
        "<tr><td><a href=\"#{name}\">{name}</a><td{}<td data-label=\"duration\">{:.0} s",
        result(&outcome.result),
        outcome.took_s
    );
    if let Some(verdict) = &outcome.verdict {
        let _ = write!(
            row,
            "<td data-label=\"two writers\">{:.3} s<td data-label=\"gone\">{}<td data-label=\"stolen\">{}\
             <td data-label=\"outage p50\">{:.1} s<td data-label=\"p99\">{:.1} s<td data-label=\"recovery\">{}",
            verdict.overlap_s,
            verdict.gone,
            verdict.stolen,
            verdict.outage_p50_s,
            verdict.outage_p99_s,
            verdict
                .whole_again_s
                .map_or_else(|| "never".to_owned(), |took| format!("{took:.0} s"))
        );
    }
    row + "</tr>\n"
}

/// Returns the end of the opening tag and the text of the result cell.
const fn result(result: &Result) -> &'static str {
    match result {
        Result::Passed => ">passed",
        Result::Failed(_) => " class=\"failed\">failed",
        Result::Inconclusive(_) => ">inconclusive",
    }
}

fn article(outcome: &Outcome) -> String {
    let name = escape(&outcome.name);
    let mut why = match &outcome.result {
        Result::Passed => String::new(),
        Result::Failed(why) => format!("<p class=\"failed\">{}</p>", escape(&why.join("; "))),
        Result::Inconclusive(why) => format!("<p>Inconclusive: {}</p>", escape(why)),
    };
    for reason in &outcome.earlier_tries {
        let _ = write!(why, "<p>An earlier attempt was inconclusive: {}</p>", escape(reason));
    }
    let runs = outcome.verdict.iter().flat_map(|verdict| &verdict.runs);
    let runs: String = runs.map(|run| format!(" Planned failover {}.", escape(run))).collect();
    let chart = outcome.timeline.as_ref().map(chart::draw).unwrap_or_default();
    let table = if outcome.table.is_empty() {
        String::new()
    } else {
        let table = escape(&outcome.table);
        format!("<details><summary>Results by server and client</summary><pre>{table}</pre></details>")
    };
    format!(
        "<article id=\"{name}\"><h2>{name}</h2><p>Faults: {}. Conditions: {}.{runs}</p>{why}{chart}{table}\
         </article>\n",
        escape(&outcome.breaks),
        escape(&outcome.while_it)
    )
}
