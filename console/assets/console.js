// The pages work without this script. It adds local times, updates, copy buttons and the key "/".
"use strict";
const main = document.querySelector("main");
const stale = document.querySelector("#stale");
const all = (selector) => [...main.querySelectorAll(selector)];
let paused = false, updating = false, confirmed = false;

function enhance() {
  const now = new Date();
  for (const element of all("time")) {
    const time = new Date(element.dateTime);
    const today = time.toDateString() === now.toDateString();
    element.title = time.toLocaleString([], { dateStyle: "medium", timeStyle: "long" });
    if (!element.matches(".ago")) element.textContent = time.toLocaleString([], { dateStyle: today ? undefined : "medium", timeStyle: "medium" });
  }
  // Browsers offer the clipboard only on HTTPS and loopback.
  for (const button of all(navigator.clipboard ? "#pause, .copy" : "#pause")) button.hidden = false;
}

// An update must not take away what the reader is typing or selecting. Ticks and the filters above a page survive it, so they stop nothing.
function held() {
  const selecting = !getSelection().isCollapsed && !document.activeElement.closest(".filters");
  const typing = ":is(input:not([type=checkbox]), select, textarea, pre):focus:not(main > .filters *), section .filters[data-edited]";
  return paused || selecting || !!main.querySelector(typing);
}

const busy = () => held() || document.hidden || main.querySelector(":active:not(.filters, .filters *)");

function showHold() {
  const button = main.querySelector("#pause"), text = held() ? "Resume updates" : "Pause updates";
  if (button && button.textContent !== text) button.textContent = text;
}

function replace(fresh) {
  const identity = (element) => element.getAttribute("href") ?? element.dataset.key ?? (element.name ? element.name + "=" + element.value : element.textContent);
  const controls = (name) => all("a, button, summary, [type=checkbox]").filter((element) => identity(element) === name);
  const focused = identity(document.activeElement);
  const place = controls(focused).indexOf(document.activeElement);
  const open = all("details[open]").map(identity);
  const ticked = all("[type=checkbox]:checked").map(identity);
  const scrolled = all("pre").map((pre) => pre.scrollTop);
  // Filters in use stay in the document. Moving them would close an open list and lose the caret.
  const filters = main.querySelector(":scope > .filters:is([data-edited], :focus-within)"), nodes = [...fresh.childNodes];
  const at = nodes.indexOf(fresh.querySelector(":scope > .filters"));
  if (filters && at >= 0) {
    for (const node of [...main.childNodes]) if (node !== filters) node.remove();
    filters.before(...nodes.slice(0, at));
    filters.after(...nodes.slice(at + 1));
  } else {
    main.replaceChildren(...nodes);
  }
  enhance();
  for (const details of all("details")) details.open = open.includes(identity(details));
  for (const box of all("[type=checkbox]")) box.checked = ticked.includes(identity(box));
  all("pre").forEach((pre, n) => (pre.scrollTop = scrolled[n] ?? 0));
  controls(focused)[place]?.focus({ preventScroll: true });
}

async function update() {
  if (updating || busy()) return;
  updating = true;
  try {
    const response = await fetch(location.href, { redirect: "error", signal: AbortSignal.timeout(20000) });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    const fresh = page.querySelector("main[data-live]");
    if (!response.ok || !fresh) throw new Error(page.querySelector("main [role=alert]")?.textContent ?? "Reload it to log in again.");
    if (!busy()) replace(fresh);
    stale.textContent = "";
  } catch (error) {
    const text = "This page is out of date. " + error.message;
    if (stale.textContent !== text) stale.textContent = text;
  } finally {
    updating = false;
  }
}

const appliedValue = (field) => (field.options ? (field.querySelector("[selected]") ?? field.options[0]).value : field.defaultValue);
const isEdited = (form) => [...form.querySelectorAll("input, select")].some((field) => field.value !== appliedValue(field));

main.addEventListener("input", ({ target }) => {
  const filters = target.closest(".filters");
  if (filters) filters.toggleAttribute("data-edited", isEdited(filters));
  else if (target.type !== "checkbox") paused = true;
  showHold();
});
for (const type of ["selectionchange", "focusin", "focusout"]) document.addEventListener(type, showHold);
// Pressing the button must not move the focus, or the button would change its meaning before the click.
main.addEventListener("mousedown", (event) => { if (event.target.id === "pause") event.preventDefault(); });
main.addEventListener("click", ({ target }) => {
  if (target.id === "pause") {
    paused = !held();
    getSelection().removeAllRanges();
    target.focus();
    showHold();
  } else if (target.matches(".copy")) {
    navigator.clipboard.writeText(target.previousElementSibling.textContent)
      .then(() => (target.textContent = "Copied"), () => (target.textContent = "Not copied"));
  }
});
// A second click would drop the answer to the first, and show that nothing was changed.
main.addEventListener("submit", (event) => {
  if (event.submitter?.id !== "apply") return;
  if (confirmed) event.preventDefault();
  confirmed = true;
});
// A browser can bring a page back as it was left, with events that are gone and with filters that its list does not have.
addEventListener("pageshow", ({ persisted }) => {
  if (!persisted) return;
  main.inert = true;
  location.reload();
});
document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input, textarea, select")) return;
  event.preventDefault();
  document.querySelector("[name=q]").select();
});

enhance();
document.querySelector("#zone").textContent = "Times in " + Intl.DateTimeFormat().resolvedOptions().timeZone;
if ("live" in main.dataset) {
  const address = new URL(location.href);
  if (address.searchParams.has("done")) {
    address.searchParams.delete("done");
    history.replaceState(history.state, "", address.search || address.pathname);
  }
  setInterval(update, 5000);
  document.addEventListener("visibilitychange", update);
}
