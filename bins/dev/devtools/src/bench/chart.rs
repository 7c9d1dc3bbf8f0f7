//! Draws the results of a benchmark as an SVG bar chart.

use super::results::Results;

const WIDTH: f64 = 760.0;
/// Where the bars begin, and the length of the longest.
const BAR_X: f64 = 120.0;
const BAR_WIDTH: f64 = 520.0;
const ROW_HEIGHT: f64 = 20.0;

/// One group of bars for each case. The solid part of a bar is the median, and the pale part reaches the 99th
/// percentile.
pub(super) fn draw(results: &Results) -> String {
    let outages = results.cases.iter().flat_map(|case| {
        [case.floor_ms, case.direct_ms, case.service_ms]
            .into_iter()
            .chain(case.orchestrator_ms)
    });
    let scale = BAR_WIDTH / outages.map(|outage| outage.p99).fold(1.0, f64::max);
    let text = |x: f64, y: f64, weight: &str, text: &str| {
        format!(r#"<text x="{x:.1}" y="{y}" font-weight="{weight}">{text}</text>"#)
    };
    let mut y = ROW_HEIGHT;
    let mut elements = vec![text(
        10.0,
        y,
        "normal",
        "Write outage of a planned failover in milliseconds, p50 / p99",
    )];
    for case in &results.cases {
        y += ROW_HEIGHT * 1.6;
        elements.push(text(10.0, y, "bold", &case.label()));
        let bars = [
            ("Floor", case.floor_ms, "#6e7781"),
            ("Direct", case.direct_ms, "#0969da"),
            ("Service", case.service_ms, "#8250df"),
        ];
        let peer = case.orchestrator_ms.map(|outage| ("Orchestrator", outage, "#bc4c00"));
        for (name, outage, colour) in bars.into_iter().chain(peer) {
            y += ROW_HEIGHT;
            elements.push(text(30.0, y, "normal", name));
            for (ms, opacity) in [(outage.p99, 0.3), (outage.p50, 1.0)] {
                let (top, width) = (y - 12.0, ms * scale);
                elements.push(format!(
                    r#"<rect x="{BAR_X}" y="{top}" width="{width:.1}" height="14" fill="{colour}" opacity="{opacity}"/>"#
                ));
            }
            elements.push(text(
                outage.p99.mul_add(scale, BAR_X + 6.0),
                y,
                "normal",
                &outage.to_string(),
            ));
        }
    }
    let height = y + ROW_HEIGHT;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{}\n</svg>\n",
        elements.join("\n")
    )
}
