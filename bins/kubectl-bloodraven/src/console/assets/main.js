// Routes between the two pages, keeps them up to date, and says so when they are not.

import { badge, h, render, request } from "./dom.js";
import { groupPage } from "./group.js";
import { listPage } from "./list.js";

const GROUP_POLL_MS = 300;
const LIST_POLL_MS = 1000;
const REQUEST_TIMEOUT_MS = 4000;

const main = document.querySelector("main");
const query = { text: "", level: null, page: 0 };
/** The path of the group that is shown, or undefined for the list. */
let path;
let latest;
let liveAt;
let timer;
/** Identifies the newest poll, so that a slow response cannot overwrite a later one. */
let generation = 0;

function route() {
  const [address, parameters] = location.hash.split("?");
  const token = new URLSearchParams(parameters).get("token");
  if (token) {
    // Other tabs share the token, and it leaves the address bar before anyone shares their screen.
    localStorage.setItem("token", token);
    history.replaceState(null, "", address);
  }
  path = address.match(/^#\/(groups\/[a-z0-9-]+\/[a-z0-9][a-z0-9.-]*)$/)?.[1];
  latest = undefined;
  document.querySelector("dialog").close();
  render(main);
  main.focus({ preventScroll: true });
  poll();
}

async function poll() {
  clearTimeout(timer);
  const own = ++generation;
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  const response = await request(path ?? "search", path ? undefined : query, signal).catch((error) => error);
  if (own !== generation) return;
  timer = setTimeout(poll, path ? GROUP_POLL_MS : LIST_POLL_MS);
  if (response instanceof Error) return draw(response.message);
  latest = response;
  if (!response.problem) liveAt = new Date();
  draw(response.problem);
}

function search(change) {
  Object.assign(query, { page: 0 }, change);
  poll();
}

function draw(problem) {
  const state = problem ? { level: "critical", label: "Not live" } : { level: "healthy", label: "Live" };
  const since = liveAt ? ` since ${liveAt.toLocaleTimeString()}` : "";
  render(document.getElementById("connection"), badge(state, "plain"));
  render(document.getElementById("problem"), problem && h("p", {}, h("strong", {}, `Not live${since}: `), problem));
  main.classList.toggle("stale", Boolean(problem));
  if (!latest) return;

  const { cluster, scope, content } = latest;
  const focused = document.activeElement;
  render(document.getElementById("cluster"), `${cluster} · ${scope}`);
  render(main, path ? groupPage(content, { path, scope, isLive: !problem }) : listPage(content, { scope, query, search }));
  // An element loses the focus when it moves, as a row does when its group's state changes.
  if (document.activeElement !== focused) focused.focus({ preventScroll: true });
  document.title = [problem ? state.label : content.health?.label, content.name, "Bloodraven"].filter(Boolean).join(" · ");
}

addEventListener("hashchange", route);
// Browsers slow down the timers of hidden tabs.
document.addEventListener("visibilitychange", () => {
  if (document.hidden) return;
  if (Date.now() - liveAt > REQUEST_TIMEOUT_MS) draw("updating");
  poll();
});
addEventListener("keydown", (event) => {
  const box = document.getElementById("search");
  if (event.key !== "/" || !box || event.target === box) return;
  event.preventDefault();
  box.focus();
});
route();
