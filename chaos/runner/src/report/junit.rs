//! The report as JUnit XML.

use std::time::Duration;

use super::escape;
use crate::outcome::{Outcome, Result};

/// Renders the XML document.
pub(super) fn write(outcomes: &[Outcome], took: Duration) -> String {
    let count = |is: fn(&Result) -> bool| outcomes.iter().filter(|outcome| is(&outcome.result)).count();
    let cases: String = outcomes.iter().map(case).collect();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites><testsuite name=\"chaos\" tests=\"{}\" failures=\"{}\" skipped=\"{}\" time=\"{:.3}\">\n\
         {cases}</testsuite></testsuites>\n",
        outcomes.len(),
        count(|result| matches!(result, Result::Failed(_))),
        count(|result| matches!(result, Result::Inconclusive(_))),
        took.as_secs_f64(),
    )
}

fn case(outcome: &Outcome) -> String {
    let end = match &outcome.result {
        Result::Passed => String::new(),
        Result::Failed(why) => format!(
            "<failure message=\"{}\">index.html#{}</failure>",
            escape(&why.join("; ")),
            escape(&outcome.name)
        ),
        Result::Inconclusive(why) => format!("<skipped message=\"{}\"/>", escape(why)),
    };
    format!(
        "<testcase classname=\"chaos\" name=\"{}\" time=\"{:.3}\">{end}</testcase>\n",
        escape(&outcome.name),
        outcome.took_s
    )
}
