// The page of one group.

import { openCancel, openFailover, openRunbook, openSiteAction } from "./dialogs.js";
import { badge, card, fields, h, readiness } from "./dom.js";
import { operationsCard, runsCard } from "./runs.js";

const ROLES = { PrimaryCandidate: "Primary candidate", DisasterRecovery: "Disaster recovery", ReadOnly: "Read replica" };

export function groupPage(group, { path, scope, isLive }) {
  const [, namespace, name] = path.split("/");
  const breadcrumb = h("nav.muted", { "aria-label": "Breadcrumb" }, h("a", { href: "#/" }, "Groups"), ` / ${namespace}`);
  if (group.missing || group.unreadable) {
    return [
      breadcrumb,
      h("div.title", {}, h("h1", {}, name)),
      group.missing
        ? card("absent", "Not found", h("p", {}, `The group was deleted, or never existed. This console shows ${scope}.`))
        : card("absent", "Unreadable", h("p", {}, group.unreadable), h("p.muted", {}, "If a newer release wrote the group, upgrade the plugin.")),
    ];
  }
  const isTroubled = ["critical", "warning"].includes(group.health.level) || Boolean(group.cancelable);
  return [
    breadcrumb,
    h("div.title", { key: "title" },
      h("div", {},
        h("div.headline", {}, h("h1", {}, name), h("span", { id: "health", role: "status" }, badge(group.health))),
        h("p.muted.clamped", {}, group.health.detail),
        group.source && h("p.clamped", { id: "source" }, `Standby of ${group.source}`),
        h("p.clamped", { id: "readiness" }, readiness(group.failover), h("span.muted", {}, ` · ${group.failover.detail}`))),
      actions(group, isLive)),
    isTroubled && explanation(group),
    h("div.columns", { key: "columns" },
      card("sites", "Sites", topology(group, isLive)),
      h("div.side", {}, leaseCard(group.lease), clientsCard(group))),
    group.backups && card("backups", "Backups", h("div.headline", {}, badge(group.backups.badge)), fields(group.backups.rows)),
    runsCard(group.runs),
    operationsCard(group.operations),
    !isTroubled && explanation(group),
  ];
}

function actions(group, isLive) {
  const disabled = !isLive || Boolean(group.denial);
  const cannotMove = disabled || !group.primary || !group.candidates.length;
  return h("div.actions", { id: "actions" },
    h("div.buttons", {},
      group.cancelable && h("button", { id: "cancel", disabled, onclick: () => openCancel(group) }, "Cancel failover…"),
      h("button", { id: "dry-run", disabled: cannotMove, onclick: () => openFailover(group, false) }, "Dry run…"),
      h("button.primary", { id: "promote", disabled: cannotMove, onclick: () => openFailover(group, true) }, "Promote…")),
    group.denial && h("p.muted", {}, `Read-only: ${group.denial}`));
}

function explanation(group) {
  const part = (part) => (part.rows ? fields(part.rows.map(([name, text]) => [name, withLinks(text)])) : part.trim() && h("p", {}, withLinks(part.trim())));
  const parts = group.explanation.map(part).filter(Boolean);
  if (!parts.length && !group.schedule && !group.runbook.length) return null;
  return h(`section.card.${group.health.level}`, { id: "explanation" },
    h("h2", {}, "Explanation"),
    group.schedule && h("p", {}, `Scheduled failover: ${group.schedule}`),
    parts,
    group.runbook.length > 0 && h("div.parts", {}, h("span.muted", {}, "Runbook"), group.runbook.map(runbookLink)));
}

function withLinks(text) {
  return text.split(/(k8s\/runbook\.md#[a-z-]+)/).map((piece, index) => (index % 2 ? runbookLink({ link: piece, title: "runbook" }) : piece));
}

function runbookLink({ link, title }) {
  return h("button.link", { onclick: () => openRunbook(link.split("#")[1]) }, title);
}

/** Draws each replica below its source. A site in a replication cycle, or with an unknown source, starts a tree. */
function topology(group, isLive) {
  const { sites } = group;
  const actionButtons = (site) => site.actions.map((offer) =>
    h("button.link", { key: offer.verb, "data-verb": offer.verb, disabled: !isLive || Boolean(group.denial), onclick: () => openSiteAction(group, site.name, offer) }, `${offer.verb}…`));
  const drawn = new Set();
  const tree = (site, isRoot) => {
    if (drawn.has(site)) return null;
    drawn.add(site);
    const { link } = site;
    const replicas = sites.filter((other) => other.link?.source === site.name).map((other) => tree(other, false)).filter(Boolean);
    return h(link?.badge.level === "healthy" ? "li" : "li.broken", { key: site.name },
      !isRoot && h("div.edge", {}, h("span.unseen", {}, `Replica of ${link.source}: `), badge(link.badge, "plain")),
      h("div.branch", {}, siteBox(site, isRoot, actionButtons(site)), replicas.length > 0 && h("ul.replicas", {}, replicas)));
  };
  const rank = (site) => (site.link?.source ? 2 : site.badge.level === "healthy" ? 0 : 1);
  return h("ul.topology", {}, sites.toSorted((one, other) => rank(one) - rank(other)).map((site) => tree(site, true)));
}

function siteBox(site, isRoot, buttons) {
  const { link, parts } = site;
  return h(`article.site.${site.badge.level}`, { "data-site": site.name },
    h("div.headline", {}, h("h3", {}, site.name), badge(site.badge), h("span.muted.last", {}, ROLES[site.role])),
    h("p.muted", {}, h("code", {}, site.address), site.version && ` · MySQL ${site.version}`, site.seen && ` · seen ${site.seen}`),
    isRoot && link && h("div.parts", {}, `Replica of ${link.source ?? link.address}`, badge(link.badge, "plain")),
    parts.length > 0 && h("div.parts", {}, parts.map((part) => h("span", { title: part.detail }, badge(part, "plain")))),
    buttons.length > 0 && h("div.parts", { key: "actions" }, buttons));
}

/** The placeholder for a value that has not been read, or cannot be. */
function unavailable(value) {
  if (!value) return h("p.muted", {}, "Loading…");
  return value.error && h("p.muted", {}, `Unavailable: ${value.error}`);
}

function leaseCard(lease) {
  const isCounting = lease?.remaining != null;
  return card("lease", "Write lease", unavailable(lease) || [
    h("div.headline", {}, badge(lease.badge), isCounting && h("span.last", {}, h("b", {}, `${lease.remaining.toFixed(1)} s`), " left")),
    lease.duration > 0 && h("div.meter", { "aria-hidden": "true" }, h("div", { style: `width: ${(100 * lease.remaining) / lease.duration}%` })),
    fields([[lease.remaining > 0 ? "Holder" : "Last holder", lease.holder], ["Duration", lease.duration > 0 && `${lease.duration} s`], ["Epoch", lease.epoch]]),
  ]);
}

function clientsCard({ primary, durability, dns, proxies }) {
  const pods = proxies?.pods ?? [];
  const ready = pods.filter((pod) => pod.badge.level === "healthy").length;
  return card("clients", "Clients",
    fields([
      ["Primary", primary ?? "undetermined"],
      ["Durability", durability],
      ["DNS", dns],
      ["Proxies", unavailable(proxies) || (pods.length ? `${ready} of ${pods.length} ready` : "none")],
    ]),
    pods.map((pod) => h("div.pod", { key: pod.name }, h("code", {}, pod.name), badge(pod.badge, "plain"))));
}
