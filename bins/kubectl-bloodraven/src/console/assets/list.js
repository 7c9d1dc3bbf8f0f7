// The list of groups.

import { badge, groupPath, h, number, readiness } from "./dom.js";

const LEVELS = { critical: "Critical", warning: "Degraded", changing: "Changing", healthy: "Healthy" };

export function listPage(list, { scope, query, search }) {
  const tile = ([level, label]) => {
    const count = list.counts[level] ?? 0;
    const isSelected = query.level === level;
    const props = { "aria-pressed": String(isSelected), onclick: () => search({ level: isSelected ? null : level }) };
    return h(count ? "button.tile" : "button.tile.zero", props, badge({ level, label }, "plain"), h("b", {}, number(count)));
  };
  const pageButton = (label, page) => h("button", { disabled: page < 0 || page >= list.pages, onclick: () => search({ page }) }, label);
  const heading = ["Group", "State", "Sites", "Last failover"].map((name) => h("th", { scope: "col" }, name));
  return [
    h("div.title", {},
      h("h1", {}, "Failover groups"),
      h("input", {
        id: "search",
        type: "search",
        value: query.text,
        placeholder: "Search by name, primary or state",
        "aria-label": "Search the groups",
        oninput: (event) => search({ text: event.target.value }),
      })),
    h("div.tiles", { role: "group", "aria-label": "Filter by state" }, Object.entries(LEVELS).map(tile)),
    h("section.card.flush", { id: "groups" },
      list.rows.length
        ? h("table", {}, h("thead", {}, h("tr", {}, heading)), h("tbody", {}, list.rows.map(row)))
        : h("p.empty", {}, list.total ? "No group matches the search and the filter." : `No groups found in ${scope}.`)),
    h("nav.pages", { "aria-label": "Pages" },
      h("span.muted", {}, `${number(list.matches)} of ${number(list.total)} groups`),
      list.pages > 1 && [pageButton("Previous", list.page - 1), `${list.page + 1} / ${list.pages}`, pageButton("Next", list.page + 1)]),
  ];
}

function row(group) {
  const path = groupPath(group);
  const site = ({ name, badge: { level, label } }) => badge({ level, label: [h("b", {}, name), " ", label.toLowerCase()] }, "plain");
  return h("tr", { key: path },
    h("td", {}, h("a.name", { href: `#/${path}` }, group.name), h("p.muted", {}, group.namespace)),
    h("td", {}, badge(group.health), group.health.level !== "healthy" && h("p.muted.clamped", {}, group.health.detail),
      h("p", { title: group.failover.detail }, readiness(group.failover))),
    h("td", {}, h("div.parts", {}, group.sites.map(site))),
    h("td.muted", {}, group.lastFailover ?? "–"));
}
