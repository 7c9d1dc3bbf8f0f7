// A group's latest runs, each as a waterfall.

import { badge, card, fields, h, number } from "./dom.js";

const ms = (value) => (value < 1_000_000 ? `${number(value)} ms` : `${number(Math.round(value / 60_000))} min`);

export function runsCard(runs) {
  return card("runs", "Failovers", runs.length ? runs.map(runSection) : h("p.muted", {}, "No failover has been recorded."));
}

const OPERATION_LEVELS = { Succeeded: "healthy", Failed: "warning", "in progress": "changing" };

export function operationsCard(operations) {
  const row = ({ started, kind, site, outcome, duration, message }) =>
    h("div.parts", {},
      h("b", {}, `${kind} of ${site}`),
      badge({ level: OPERATION_LEVELS[outcome] ?? "neutral", label: outcome }),
      h("span", {}, message),
      h("span.muted.last", {}, duration ? `${started}, took ${duration}` : started));
  return operations.length > 0 && card("operations", "Rewinds, clones and restores", operations.map(row));
}

function runSection({ run, badge: outcome, started, notes }, index) {
  const isEmergency = run.kind === "Emergency";
  const figure = (name, value) => h("span.figure", {}, value && [h("span.muted", {}, `${name} `), h("b", {}, value)]);
  const loss = run.lostTransactionCount > 0 ? badge({ level: "critical", label: run.loss }, "plain") : run.loss;
  return h("details.run", { key: run.runID, open: index === 0 },
    h("summary", {},
      h("span.move", {}, h("b", {}, run.kind), describeMove(run)),
      h("span.outcome", {}, badge(outcome)),
      figure("Write outage", outageText(run)),
      figure("Data loss", loss),
      run.undelayed && badge({ level: "warning", label: "Delay given up" }, "plain"),
      h("span.muted.last", {}, started)),
    run.spans.length ? waterfall(run) : h("p.muted", {}, "No phases were recorded for this run."),
    fields([
      [isEmergency ? "Cause" : "Reason", run.reason],
      ...notes,
      ["Data loss", run.loss && run.loss !== "none" && run.lostTransactionCount == null && "None was seen, but the former primary may have had writes that no other site received."],
      ["Proof", run.proof],
      ["Unacknowledged", run.unacknowledged && `${run.unacknowledged}, which no client saw commit`],
      ["Delayed replica", run.undelayed],
      ["Started", run.startTime],
      ["Run", h("code", {}, run.runID)],
    ]));
}

function outageText({ outage, outcome, blockedCommits }) {
  if (!outage) return null;
  if (outage.length != null) return ms(outage.length);
  return outcome && !blockedCommits ? "unknown" : "ongoing";
}

function waterfall(run) {
  const { outage, spans } = run;
  const total = Math.max(run.total, 1);
  // After a long wait, such as a cooldown, the axis starts late. The outage would otherwise be a hairline.
  const origin = outage?.length ? Math.max(0, total - 5 * Math.max(total - outage.start, 1)) : 0;
  const percent = (time) => 100 * Math.min(1, Math.max(0, (time - origin) / (total - origin)));
  const place = (start, length) => ({ style: `left: ${percent(start)}%; width: ${percent(start + length) - percent(start)}%` });
  const ticks = [origin, Math.round((origin + run.total) / 2), run.total];
  const outagePlace = outage && place(outage.start, outage.length ?? total - outage.start);
  const row = (selector, name, description, bar, length) => h(selector, { role: "listitem" },
    h("span.phase", {}, h("b", {}, name), " ", h("span.muted", {}, description)),
    h("span.track", {}, outage && h("span.band", outagePlace), h("span.span", bar)),
    h("span.length", {}, length));
  const bar = ({ start, length }) => ({ ...place(start, length), role: "img", title: `starts at ${ms(start)}` });
  return h("div.waterfall", { role: "list" },
    h("div.step.axis", { "aria-hidden": "true" }, h("span.track", {}, ticks.map((tick) => h("span", {}, ms(tick))))),
    spans.map((span) => row("div.step", span.phase, span.description, bar(span), ms(span.length))),
    outage && row("div.step.outage", "Write outage", run.kind === "Emergency" && run.detectionMilliseconds == null && "after the loss was detected", outagePlace, outageText(run)));
}

/** An emergency failover may end with the same primary. */
function describeMove({ sourceSite, targetSite }) {
  return sourceSite && sourceSite === targetSite ? ` ${sourceSite} came back` : ` ${sourceSite ?? ""} → ${targetSite ?? "?"}`;
}
