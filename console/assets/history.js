// This script makes Back and Reload work. Payloads and searched texts are posted, because servers and proxies log addresses. A browser
// does not repeat a posted form by itself, so each entry of the history keeps its form, and what was typed since. The server keeps nothing.
"use strict";
const box = document.querySelector("[role=search] input");
const entry = { typed: {}, ...history.state };
let resting = 0, unsaved = false;

// Replacing the state also turns a posted entry into one that the browser gets.
function save(address) {
  clearTimeout(resting);
  resting = 0;
  unsaved = false;
  history.replaceState(entry, "", address);
}

// A browser refuses navigations after too many changes of the history, which a held key would reach.
function saveSoon() {
  unsaved = true;
  if (resting) return;
  save();
  resting = setTimeout(() => { resting = 0; if (unsaved) saveSoon(); }, 400);
}

const nameOf = (field) => (field.type === "checkbox" ? field.name + "=" + field.value : field.name);

function retype(values) {
  for (const field of document.querySelectorAll("input:not([type=hidden]), select, textarea")) {
    const value = values[nameOf(field)], property = field.type === "checkbox" ? "checked" : "value";
    if (value === undefined || field.options && ![...field.options].some((option) => option.value === value)) continue;
    field[property] = value;
    const fold = field.closest("details") ?? field.form.querySelector(".fold");
    if (fold) fold.open = true;
  }
  if (entry.confirmed) main.querySelector("#confirmed")?.removeAttribute("hidden");
}

// The server leaves the confirmation out of the form that it hands back, so this only ever searches or previews.
async function repeat() {
  const form = new URLSearchParams(entry.sent);
  retype({ ...Object.fromEntries(form), ...entry.typed }); // the text is there even if the request fails
  main.inert = true;
  try {
    const response = await fetch(location.pathname + location.search, { method: "POST", body: form, signal: AbortSignal.timeout(40000) });
    if (response.redirected) return location.replace(response.url);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (!page.querySelector("body[data-sent]")) throw new Error("Reload it to log in again.");
    main.replaceChildren(...page.querySelector("main").childNodes);
    box.value = page.querySelector("[role=search] input").value;
    enhance();
    retype(entry.typed);
    scrollTo(0, entry.scrolled ?? 0);
  } catch (error) {
    stale.textContent = "This page lacks its result. " + error.message;
  } finally {
    main.inert = false;
  }
}

document.addEventListener("input", ({ target }) => {
  if (target.closest(".filters, [role=search]")) return; // these always come back as the page's list has them
  entry.typed[nameOf(target)] = target.type === "checkbox" ? target.checked : target.value;
  saveSoon();
});
for (const type of ["change", "click", "submit"]) {
  document.addEventListener(type, ({ submitter }) => {
    if (submitter?.id === "apply") entry.confirmed = true;
    entry.scrolled = scrollY;
    save();
  });
}
addEventListener("hashchange", () => save()); // a link within the page adds an entry without a state
// Without this script, these forms put their text into the address, so that Back works there too.
document.addEventListener("submit", ({ target: form }) => {
  if (form.getAttribute("action") !== "search") return;
  const filters = main.querySelector(".filters");
  if (form === filters) {
    if (form.elements.q.value !== box.value) form.elements.by?.remove(); // it says how the earlier text matches
    form.elements.q.value = box.value;
  } else {
    for (const field of form.querySelectorAll("[type=hidden]")) field.value = filters?.elements[field.name]?.value ?? field.value;
  }
  form.method = box.value ? "post" : "get";
});

if ("sent" in document.body.dataset) {
  entry.sent = document.body.dataset.sent;
  save("#result"); // a link to the same address would replace this entry
} else if (entry.sent) {
  repeat();
} else {
  retype(entry.typed);
}
