//! A scenario's timeline chart: a lane of acknowledged writes per site, the faults, and the group's reactions.

use std::fmt::Write;

use jiff::Timestamp;

use super::escape;
use crate::environment::SITES;
use crate::outcome::{SLOT_MS, ScenarioTimeline};

/// Horizontal positions are percentages, so that the chart fits any window without shrinking its text.
const WIDTH: f64 = 100.0;
/// The other sizes are pixels. The sites' names are in the margin that `page.css` leaves.
const SITE_NAME_X: f64 = -36.0;
const LANE_HEIGHT: f64 = 26.0;
const TOP: f64 = 26.0;
const LINE_HEIGHT: f64 = 15.0;
/// The height of the write lease bar.
const LEASE_BAR_HEIGHT: f64 = 3.0;
/// The number of writes per bucket that fills a bar.
const FULL_BAR_WRITES: f64 = 12.0;

struct Scale {
    from: Timestamp,
    seconds: f64,
}

impl Scale {
    fn second(&self, at: Timestamp) -> f64 {
        at.duration_since(self.from).as_secs_f64()
    }

    fn x(&self, at: Timestamp) -> f64 {
        let share = (self.second(at) / self.seconds).clamp(0.0, 1.0);
        share * WIDTH
    }
}

/// Renders the chart as SVG, and the list that replaces its labels in a narrow window.
pub(super) fn draw(timeline: &ScenarioTimeline) -> String {
    let scale = Scale {
        from: timeline.from,
        seconds: timeline.to.duration_since(timeline.from).as_secs_f64().max(1.0),
    };
    let lanes = TOP + LANE_HEIGHT * count(SITES.len());
    let height = lanes + LINE_HEIGHT * (count(timeline.seen.changes.len()) + 1.0);
    let mut svg =
        format!("<div class=\"chart\" style=\"--lanes: {lanes}px\"><svg height=\"{height:.0}\" role=\"img\">");
    for fault in &timeline.faults {
        let (from, to) = (scale.x(fault.from), scale.x(fault.to));
        band(&mut svg, "fault", from, to, lanes, &fault.what);
    }
    for (from, to) in &timeline.overlaps {
        band(
            &mut svg,
            "overlap",
            scale.x(*from),
            scale.x(*to),
            lanes,
            "two sites accepted writes",
        );
    }
    for (number, site) in SITES.into_iter().enumerate() {
        let bottom = TOP + LANE_HEIGHT * (count(number) + 1.0);
        for held in timeline.seen.leases.iter().filter(|held| held.site == site) {
            let (from, to) = (scale.x(held.from), scale.x(held.to));
            let (y, width) = (bottom - LANE_HEIGHT + 2.0, to - from);
            let _ = write!(
                svg,
                "<rect class=\"lease\" x=\"{from:.2}%\" y=\"{y}\" width=\"{width:.2}%\" height=\"{LEASE_BAR_HEIGHT}\"><title>write lease</title></rect>"
            );
        }
        for (from, to) in timeline.writable_intervals(site) {
            let (from, to) = (scale.x(from), scale.x(to));
            let _ = write!(
                svg,
                "<line class=\"open\" x1=\"{from:.2}%\" x2=\"{to:.2}%\" y1=\"{bottom}\" y2=\"{bottom}\"/>"
            );
        }
        text(&mut svg, SITE_NAME_X, bottom - 8.0, site);
        let _ = write!(
            svg,
            "<line class=\"lane\" x1=\"0\" x2=\"100%\" y1=\"{bottom}\" y2=\"{bottom}\"/>"
        );
        let slot = f64::from(SLOT_MS) / 1_000.0 / scale.seconds * WIDTH;
        for (at, writes) in timeline.writes.get(site).into_iter().flatten() {
            let bar_height = (f64::from(*writes) / FULL_BAR_WRITES).min(1.0) * (LANE_HEIGHT - LEASE_BAR_HEIGHT - 4.0);
            let (x, y) = (scale.x(*at), bottom - bar_height);
            let _ = write!(
                svg,
                "<rect class=\"write\" x=\"{x:.2}%\" y=\"{y:.1}\" width=\"{slot:.2}%\" height=\"{bar_height:.1}\"/>"
            );
        }
    }
    let mut list = String::new();
    for (number, change) in timeline.seen.changes.iter().enumerate() {
        let (x, y) = (scale.x(change.at), lanes + LINE_HEIGHT * (count(number) + 1.0));
        let _ = write!(
            svg,
            "<line class=\"change\" x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"{TOP}\" y2=\"{y:.1}\"/>"
        );
        // Near the right edge, the label fits only to the left of its line.
        let class = if x > WIDTH * 0.7 { " class=\"left\"" } else { "" };
        let label = format!("{:.1} s {}", scale.second(change.at), change.what);
        let _ = write!(svg, "<text{class} x=\"{x:.2}%\" y=\"{y:.1}\">{}</text>", escape(&label));
        let _ = write!(list, "<li>{}", escape(&label));
    }
    format!("{svg}</svg></div><ul class=\"changes\">{list}</ul>")
}

fn band(svg: &mut String, class: &str, from: f64, to: f64, bottom: f64, what: &str) {
    let (width, bar_height, what) = ((to - from).max(0.4), bottom - TOP, escape(what));
    let _ = write!(
        svg,
        "<rect class=\"{class}\" x=\"{from:.2}%\" y=\"{TOP}\" width=\"{width:.2}%\" height=\"{bar_height:.1}\"><title>{what}</title></rect>"
    );
}

fn text(svg: &mut String, x: f64, y: f64, text: &str) {
    let _ = write!(svg, "<text x=\"{x:.1}\" y=\"{y:.1}\">{}</text>", escape(text));
}

fn count(number: usize) -> f64 {
    f64::from(u32::try_from(number).unwrap_or(u32::MAX))
}
