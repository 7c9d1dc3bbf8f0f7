// The confirmations and the runbook. A confirmation keeps the group as it was when the dialog opened, and the plugin
// refuses the action if that no longer holds.

import { badge, groupPath, h, number, render, request } from "./dom.js";

const TOAST_MS = 5000;

const dialog = document.querySelector("dialog");
let current;
let toastTimer;

/** Opens the dialog. `content` receives its state, and a function that runs a request and stores the result there. */
function open(content, start) {
  const state = (current = {});
  const draw = () => {
    const { title, body, buttons } = content(state, run);
    render(dialog,
      h("h2", { id: "dialog-title" }, title),
      h("div.body", {}, body),
      state.error && h("p.error", { role: "alert" }, badge({ level: "critical", label: state.error }, "plain")),
      h("div.buttons", {}, h("button", { id: "close", autofocus: true, onclick: () => dialog.close() }, "Close"), buttons));
  };
  const run = async (send) => {
    if (state.isBusy) return;
    Object.assign(state, { isBusy: true, error: null, result: null });
    draw();
    try {
      state.result = await send();
    } catch (error) {
      state.error = error.message;
    }
    state.isBusy = false;
    const isShown = current === state && dialog.open;
    if (state.result?.message) toast(state.result.message);
    else if (state.error && !isShown) toast(state.error);
    if (isShown && state.result?.message) dialog.close();
    else if (isShown) draw();
  };
  dialog.close();
  render(dialog);
  draw();
  dialog.showModal();
  if (start) run(start);
}

function toast(message) {
  const box = document.getElementById("toast");
  render(box, h("p", {}, message));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => render(box), TOAST_MS);
}

const act = (group, action) => request(groupPath(group), { uid: group.uid, ...action });

/** A busy button is not disabled, because it would lose the keyboard focus. */
const button = (selector, id, label, state, onclick) => h(selector, { id, "aria-disabled": state.isBusy && "true", onclick }, label);

export function openFailover(group, isPromotion) {
  const { namespace, name, primary: source, candidates } = group;
  let target = candidates[0].name;
  open((state, run) => {
    const choice = (site, index) => h("label", {},
      h("input", { type: "radio", name: "target", checked: index === 0, onchange: () => run(() => void (target = site.name)) }),
      h("b", {}, site.name),
      site.problem ? badge({ level: "warning", label: site.problem }, "plain") : index === 0 && h("span.muted", {}, "best candidate"));
    return {
      title: isPromotion ? `Move the primary of ${namespace}/${name}?` : `Dry run for ${namespace}/${name}`,
      body: [
        h("p", {}, isPromotion
          ? `${source} becomes read-only, and its application sessions are killed. Writes resume when ${target} has caught up.`
          : `Runs every check of a failover from ${source} against the live servers, and changes nothing.`),
        h("fieldset", { disabled: state.isBusy }, h("legend", {}, "New primary"), candidates.map(choice)),
        h("div.findings", { role: "status" }, state.isBusy && h("p.muted", {}, "Waiting for the result…"), state.result && findings(state.result)),
      ],
      buttons: [
        button(isPromotion ? "button" : "button.primary", "check", "Dry run", state, () => run(() => act(group, { action: "dryRun", target }))),
        isPromotion && button("button.danger", "confirm", `Promote ${target}`, state, () => run(() => act(group, { action: "promote", source, target }))),
      ],
    };
  });
}

function findings({ wouldStart, targetLagMilliseconds: lag, findings }) {
  const finding = ({ severity, check, code, site, session, user, seconds, detail }) => {
    const about = [site, session && `session ${session}`, user, seconds && `for ${seconds} s`].filter(Boolean).join(" · ");
    const label = `${severity}: ${code ?? check}`;
    return h("div", {}, h("div.parts", {}, badge({ level: severity === "Blocks" ? "critical" : "warning", label }, "plain"), about), h("p", {}, detail));
  };
  return [
    h("div.headline", {},
      badge(wouldStart ? { level: "healthy", label: "Ready to fail over" } : { level: "critical", label: "Blocked" }),
      lag != null && h("span.muted", {}, `Target lag: at most ${number(lag)} ms`)),
    findings.map(finding),
  ];
}

export function openCancel(group) {
  const subject = group.cancelable;
  open((state, run) => ({
    title: `Cancel the failover of ${group.namespace}/${group.name}?`,
    body: h("p", {}, `This withdraws ${subject}. A failover that has begun to fence the primary cannot be canceled.`),
    buttons: button("button.danger", "confirm", "Cancel failover", state, () => run(() => act(group, { action: "cancel", subject }))),
  }));
}

export function openSiteAction(group, site, { verb, effect, loss, subject }) {
  const send = () => act(group, { action: "site", site, verb, subject });
  open((state, run) => ({
    title: `${verb} ${site} of ${group.namespace}/${group.name}?`,
    body: [h("p", {}, effect), loss && h("p", { id: "loss" }, badge({ level: "critical", label: "This loses" }, "plain"), ` ${loss}`)],
    buttons: button(loss ? "button.danger" : "button.primary", "confirm", `${verb} ${site}`, state, () => run(send)),
  }));
}

export function openRunbook(anchor) {
  const node = (item) => {
    if (typeof item === "string") return item;
    const children = item.children.map(node);
    if (item.tag) return h(item.tag, {}, children);
    if (item.link.startsWith("#")) return h("button.link", { onclick: () => openRunbook(item.link.slice(1)) }, children);
    // The rest of the manual is not embedded.
    return [children, h("span.muted", {}, ` (k8s/${item.link.split("#")[0]})`)];
  };
  open(({ result }) => ({
    title: `Runbook: ${result?.[anchor]?.title ?? anchor}`,
    body: result && h("div.prose", {},
      h("p.muted", {}, "The commands are examples. Replace the group orders and the site names with your own."),
      result[anchor]?.children.map(node) ?? "This release's runbook has no such section."),
  }), () => request("runbook"));
}
