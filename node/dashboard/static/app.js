// The behaviour of all pages. Templates ask for it with data attributes, which components.html.j2 lists.
// Listeners are on the document, so they also work in regions that were loaded later.

const REFRESH_MS = 5000;
const SETTLE_MS = 150;
const TYPING_MS = 120;
const LOST_MS = 5000;
const UNSAVED_MS = 15_000;
const PRESS_MS = 10_000;
const THEMES = ["", "dark", "light"];
const MESSAGE_PARAMETERS = ["done", "drained", "focus", "message", "test", "warnings"];

const byId = (id) => document.getElementById(id);
const all = (selector, root = document) => [...root.querySelectorAll(selector)];

function showLocalTimes(page) {
  const format = new Intl.DateTimeFormat(undefined, { timeZoneName: "short" });
  for (const element of all("time[data-local]", page)) {
    const at = new Date(element.dateTime);
    const clock = new Date(at - at.getTimezoneOffset() * 60_000).toISOString().slice(0, 19).replace("T", " ");
    const zone = format.formatToParts(at).find(({ type }) => type === "timeZoneName").value;
    element.textContent = `${clock} ${zone}`;
  }
}

function parse(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  showLocalTimes(page); // before live regions are compared with those on the screen
  return page;
}

function on(type, selector, handle) {
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) handle(element, event);
  });
}

// Input that is not saved yet

const editedForms = () => all("form[data-edited]").filter((form) => form.checkVisibility());

function forgetInput(forms) {
  for (const form of forms) form.removeAttribute("data-edited");
}

function mayDiscard(forms) {
  if (forms.length && !confirm("Discard the input that you have not saved?")) return false;
  forgetInput(forms);
  return true;
}

on("input", "form[method=post]", (form) => form.toggleAttribute("data-edited", true));
on("click", "form .buttons a", (cancel) => forgetInput([cancel.closest("form")]));
addEventListener("beforeunload", (event) => {
  if (editedForms().length) event.preventDefault();
});

function showNote(form, submitter, text) {
  const note = Object.assign(document.createElement("p"), { className: "error unsaved", role: "alert", textContent: text });
  note.dataset.shownAt = Date.now();
  (submitter?.parentElement ?? form).append(note);
  note.scrollIntoView({ block: "nearest" });
  return note;
}

const showUnsaved = (form, submitter, reason) => showNote(form, submitter, `Not saved. ${reason.replace(/^\s*Not saved\. /, "")}`);

const readReason = (page) => all("#messages [role=alert] p, .solo [role=alert]", page).map((part) => part.textContent).join(" ");

// Forms whose response was lost; see node/api/form_attempts.py

const ATTEMPT = "Qdns-Form-Attempt";
let unanswered = null; // the last attempt, while its outcome is unknown

function newAttempt(form, submitter, body) {
  const isRetry = unanswered?.form === form && unanswered.body === String(body);
  // crypto.randomUUID needs HTTPS.
  const random = [...crypto.getRandomValues(new Uint8Array(16))].map((byte) => byte.toString(16).padStart(2, "0")).join("");
  return { id: isRetry ? unanswered.id : random, isInDoubt: isRetry && !unanswered.isMissing, form, submitter, body: String(body) };
}

function showUnknown(attempt) {
  const text = "The outcome is unknown: the node did not confirm the change. This page keeps asking for it.";
  unanswered = { ...attempt, note: showNote(attempt.form, attempt.submitter, text) };
  refreshIn(SETTLE_MS);
}

async function askForOutcome() {
  const attempt = unanswered;
  const options = { headers: { [ATTEMPT]: attempt.id }, cache: "no-store", signal: AbortSignal.timeout(10_000) };
  const response = await fetch("/form-outcome?consistency=leader", options).catch(() => null);
  if (attempt !== unanswered || loading || !(response?.ok || response?.redirected)) return;
  const { form, submitter, note } = attempt;
  if (!response.redirected) {
    // A large import may still be running, so the next refresh asks again.
    if (attempt.isMissing) return;
    attempt.isMissing = true;
    note.textContent = "Not saved so far. Send it again: it cannot be applied twice.";
    note.dataset.shownAt = Date.now();
    return;
  }
  unanswered = null;
  const hasSameInput = note.isConnected && String(new URLSearchParams(new FormData(form, submitter))) === attempt.body;
  if (hasSameInput && editedForms().every((edited) => edited === form)) {
    forgetInput([form]);
    return location.assign(response.url);
  }
  const link = Object.assign(document.createElement("a"), { href: response.url, target: "_blank", textContent: "Show the change" });
  note.replaceChildren("What you sent was saved, without your later input. ", link);
}

// Loading in place

const BACK = "button[name=step][value=back]";
let loading = null; // the AbortController of the running request
let loads = 0;

function setAddress(address, { isNewEntry } = {}) {
  const url = new URL(address, location.href);
  for (const name of MESSAGE_PARAMETERS) url.searchParams.delete(name);
  if (!isNewEntry) return history.replaceState(history.state, "", url);
  history.replaceState({ isInPlace: true }, "");
  history.pushState({ isInPlace: true }, "", url);
}

// The browser's Back leads from a preview to its form, with the input.
addEventListener("popstate", ({ state }) => {
  if (!state?.isInPlace) return; // a link to a part of this page
  const back = document.querySelector(BACK);
  if (back?.form.getAttribute("action") === location.pathname) back.click();
  else location.reload();
});

function selectorOf(element) {
  if (element.id) return `#${CSS.escape(element.id)}`;
  for (const name of ["aria-label", "href"]) {
    if (element.hasAttribute(name)) return `${element.localName}[${name}="${CSS.escape(element.getAttribute(name))}"]`;
  }
  return null;
}

// Rows that changed places would put the button of another server under the thumb.
function keepRowOrder(page) {
  const keys = all("[data-row]").map((row) => row.dataset.row);
  const position = (row) => keys.indexOf(row.dataset.row);
  const rows = all("[data-row]", page);
  if (rows.some((row) => position(row) < 0)) return;
  for (const row of rows.sort((one, other) => position(one) - position(other))) row.parentNode.append(row);
}

function replaceRegions(ids, page) {
  keepRowOrder(page);
  const focused = document.activeElement;
  const isComplete = ids.every((id) => byId(id) && page.getElementById(id));
  const replaced = isComplete && !ids.includes("main") ? [...ids, "messages", "command"] : ["sidebar", "main"];
  const regions = replaced.map((id) => page.getElementById(id)).filter(Boolean);
  for (const region of regions) byId(region.id).replaceWith(region);
  shownHtml.clear();
  byId("connection").hidden = true;
  document.title = page.title;
  prepare();
  followChanges();
  const find = (selector) => regions.flatMap((region) => all(selector, region)).find((element) => element.checkVisibility());
  const wanted = find("[aria-invalid]") ?? find("[autofocus]");
  if (focused.isConnected && focused.closest("[data-filter]")) return;
  if (wanted) return wanted.focus();
  find("[data-error]")?.scrollIntoView({ block: "nearest" }); // on a phone, the button may be far below its error
  if (focused.isConnected || document.querySelector("dialog[open]")) return;
  const selector = selectorOf(focused);
  ((selector && find(selector)) ?? byId("main")).focus({ preventScroll: true });
}

async function whileLoading(isWrite, work) {
  loading?.abort();
  const request = (loading = Object.assign(new AbortController(), { isWrite }));
  loads += 1;
  document.body.setAttribute("aria-busy", "true");
  try {
    await work({ headers: { Accept: "text/html" }, signal: request.signal });
  } finally {
    if (loading === request) {
      loading = null;
      document.body.removeAttribute("aria-busy");
    }
  }
}

// A problem and the login stand outside the frame, and a proxy has pages of its own.
const hasFrame = (page) => Boolean(page.getElementById("messages"));

function load(url, regions, { keepsUrl } = {}) {
  const ids = regions.split(" ");
  if (loading?.isWrite || !mayDiscard(editedForms().filter((form) => ids.some((id) => byId(id)?.contains(form))))) return;
  whileLoading(false, async (options) => {
    try {
      const response = await fetch(url, options);
      const page = parse(await response.text());
      if (!hasFrame(page) || new URL(response.url).pathname !== location.pathname) return location.assign(response.url);
      if (!keepsUrl) setAddress(response.url);
      replaceRegions(ids, page);
    } catch (error) {
      if (error.name !== "AbortError") showLost();
    }
  });
}

// Without "regions", the response is shown like a new page.
function send(form, submitter, url, body, regions) {
  if (loading?.isWrite || !mayDiscard(editedForms().filter((other) => other !== form))) return;
  for (const note of all(".unsaved")) note.remove();
  const attempt = newAttempt(form, submitter, body);
  unanswered = null;
  whileLoading(true, async ({ headers, signal }) => {
    let response, content;
    try {
      response = await fetch(url, { headers: { ...headers, [ATTEMPT]: attempt.id }, signal, method: "POST", body });
      content = await response.blob();
    } catch {
      showUnknown(attempt);
      return showLost();
    }
    // Such an error comes from a proxy, or from a node that lost its quorum during the write.
    // That a node without a quorum refuses a retry says nothing about the first attempt.
    const isRefusal = response.headers.has("Qdns-Refused") && !attempt.isInDoubt;
    if (response.status >= 500 && !response.redirected && !isRefusal) return showUnknown(attempt);
    const fileName = response.headers.get("Content-Disposition")?.match(/filename="(.+)"/)?.[1];
    if (fileName) {
      forgetInput([form]);
      // Leave the form that asked for the password, once this request no longer blocks others.
      setTimeout(() => load(location.href, "main"));
      return Object.assign(document.createElement("a"), { href: URL.createObjectURL(content), download: fileName }).click();
    }
    showResponse(form, submitter, response, parse(await content.text()), regions);
  });
}

function showResponse(form, submitter, response, page, regions) {
  if (response.redirected && !hasFrame(page)) {
    forgetInput([form]);
    return location.assign(response.url);
  }
  const isPreview = Boolean(page.querySelector(BACK));
  const heir = page.querySelector(BACK)?.form ?? page.querySelector("form[data-refused]"); // it has the input now
  const isEdited = form.hasAttribute("data-edited");
  // After a restart (403), a button stays too: the page that it posts to may not have it.
  const mustStay = !heir && !response.ok && (isEdited || response.status === 403);
  if (mustStay || !hasFrame(page)) return keepRefusedForm(form, submitter, response, page);
  heir?.toggleAttribute("data-edited", isEdited);
  const isOtherPage = new URL(response.url).pathname !== location.pathname;
  const isNewEntry = isOtherPage || (isPreview && !form.querySelector(BACK));
  if (isNewEntry || response.redirected) setAddress(response.url, { isNewEntry });
  if (isNewEntry || !regions) scrollTo(0, 0);
  replaceRegions(isNewEntry || !regions ? ["main"] : regions.split(" "), page);
}

// The response cannot show the input again, for example because the session has ended or the object is gone.
function keepRefusedForm(form, submitter, response, page) {
  if (response.status === 401) {
    byId("logged-out").hidden = false;
    const link = Object.assign(document.createElement("a"), { href: "/", target: "_blank", textContent: "Log in in a new tab" });
    return showUnsaved(form, submitter, "Your session has ended. ").append(link, ", then try again here.");
  }
  const token = page.getElementById("main")?.dataset.formToken;
  if (token) form.elements.form_token.value = token;
  showUnsaved(form, submitter, readReason(page) || `The response had status ${response.status}.`);
}

function submitInPlace(form, regions, submitter) {
  // Fields named "action" or "method" hide the form's properties of these names.
  const url = new URL(form.getAttribute("action") ?? location.pathname, location.href);
  const fields = new URLSearchParams(new FormData(form, submitter));
  if (form.matches("[method=post]")) return send(form, submitter, url, fields, regions);
  url.search = new URLSearchParams([...fields].filter(([, value]) => value));
  return load(url, regions, { keepsUrl: form.hasAttribute("data-keep-url") });
}

on("click", "a[data-swap]", (link, event) => {
  if (event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  load(link.href, link.dataset.swap, { keepsUrl: "keepUrl" in link.dataset });
});

let typingTimer = 0;

on("submit", "form", (form, event) => {
  const regions = event.submitter?.dataset.swap ?? form.dataset.swap ?? form.dataset.filter;
  if (!regions && !form.matches("[method=post]")) return;
  event.preventDefault();
  clearTimeout(typingTimer);
  submitInPlace(form, regions, event.submitter);
});

on("input", "form[data-filter]", (form) => {
  clearTimeout(typingTimer);
  typingTimer = setTimeout(() => submitInPlace(form, form.dataset.filter), TYPING_MS);
});

// Live regions

const shownHtml = new Map();
let refreshTimer = 0;
let updatedAt = new Date();
let failingSince = 0;

// A click is lost if its button is replaced, or moves away, between press and release. So updates wait for the release.
let released = Promise.resolve();
let release = () => {};

function holdUpdates() {
  const releaseEarlier = release;
  ({ promise: released, resolve: release } = Promise.withResolvers());
  released.then(releaseEarlier);
  setTimeout(release, PRESS_MS); // a menu of the browser can swallow the release
}

addEventListener("pointerdown", holdUpdates);
addEventListener("keydown", ({ key, repeat }) => key === " " && !repeat && holdUpdates());
// The click of a finger comes a moment after its release.
for (const type of ["pointerup", "pointercancel", "keyup"]) addEventListener(type, () => setTimeout(release, SETTLE_MS));

function isInUse(region) {
  const selection = getSelection();
  if (!selection.isCollapsed && region.contains(selection.anchorNode)) return true;
  if (region.querySelector("dialog[open], .editing, .select :checked")) return true;
  // A form that was closed or hidden must not stop the updates for ever.
  const forms = all("form[data-refused], form[data-edited]").filter((form) => form.checkVisibility());
  if (forms.some((form) => region.contains(form) || form.contains(region))) return true;
  if (unanswered && !unanswered.isMissing && region.contains(unanswered.note)) return true;
  if (all(".unsaved", region).some((note) => Date.now() - note.dataset.shownAt < UNSAVED_MS)) return true;
  const focused = document.activeElement;
  return region.contains(focused) && (focused.matches("input, select, textarea") || !selectorOf(focused));
}

function renew(region, fresh) {
  const html = fresh.innerHTML;
  if ((shownHtml.get(region.id) ?? region.innerHTML) === html || isInUse(region)) return;
  shownHtml.set(region.id, html);
  const focused = region.contains(document.activeElement) && selectorOf(document.activeElement);
  const freshDetails = all("details", fresh);
  all("details", region).forEach((details, position) => freshDetails[position]?.toggleAttribute("open", details.open));
  region.className = fresh.className;
  region.replaceChildren(...fresh.childNodes);
  if (focused) region.querySelector(focused)?.focus({ preventScroll: true });
}

// A page without live regions of its own, such as a preview, only asks whether its node is there.
const isLivePage = () => document.querySelector("main [data-live]:not(#freshness)");

async function refresh() {
  refreshIn(REFRESH_MS);
  // Each request with an ended session counts as a failed login, and would soon block the next one.
  if (document.hidden || !byId("logged-out").hidden) return;
  if (unanswered?.note.isConnected) askForOutcome();
  const isRenewing = isLivePage() && !loading; // while a form is on its way, the node may hang
  const loadsBefore = loads;
  try {
    const options = { headers: { Accept: "text/html", "X-Refresh": "1" }, signal: AbortSignal.timeout(10_000) };
    const response = await fetch(isRenewing ? location.href : "/static/icon.svg", { ...options, cache: "no-store" });
    if (loads !== loadsBefore) return; // the page has changed in the meantime
    const isGone = response.redirected || [401, 403, 404].includes(response.status);
    if (isGone && !editedForms().length) return location.reload();
    byId("logged-out").hidden = response.status !== 401;
    if (response.status >= 500) throw new Error(response.statusText);
    const html = await response.text();
    const isRefused = isGone || !response.ok;
    byId("refused").hidden = !isRefused || response.status === 401;
    if (isRefused) byId("refused").querySelector("[data-reason]").textContent = readReason(parse(html));
    await released;
    if (!isRefused && isRenewing && loads === loadsBefore) {
      const page = parse(html);
      keepRowOrder(page);
      for (const region of all("[data-live]")) {
        const fresh = page.getElementById(region.id);
        if (fresh && region.isConnected) renew(region, fresh);
      }
      document.title = page.title;
      showFields();
    }
    failingSince = 0;
    updatedAt = new Date();
    byId("connection").hidden = true;
  } catch {
    failingSince ||= Date.now();
    if (Date.now() - failingSince >= LOST_MS) showLost();
  }
}

let refreshAt = Infinity;

// An earlier refresh stays, so that a stream of changes cannot put it off for ever.
function refreshIn(delayMs) {
  if (Date.now() + delayMs >= refreshAt) return;
  refreshAt = Date.now() + delayMs;
  clearTimeout(refreshTimer);
  refreshTimer = setTimeout(() => {
    refreshAt = Infinity;
    refresh();
  }, delayMs);
}

let events = null;

// Browsers allow six connections to a host, so hidden tabs give theirs up.
function followChanges() {
  if (document.hidden || !isLivePage()) return events?.close();
  if (events && events.readyState !== EventSource.CLOSED) return;
  const soon = () => refreshIn(Math.max(SETTLE_MS, updatedAt.getTime() + 1000 - Date.now()));
  events = new EventSource("/v1/events");
  for (const type of ["open", "change", "reset", "error"]) events.addEventListener(type, soon);
}

document.addEventListener("visibilitychange", followChanges);
addEventListener("online", () => refreshIn(0));
addEventListener("focus", () => (byId("logged-out").hidden = true)); // the user may have logged in elsewhere

// Other nodes

async function askNode(item) {
  const { ready } = item.querySelector("a").dataset;
  try {
    if (!ready || new URL(ready).protocol !== location.protocol) return { item, rank: 1, text: "" };
    const response = await fetch(ready, { credentials: "omit", cache: "no-store", signal: AbortSignal.timeout(3000) });
    return response.ok ? { item, rank: 0, text: "ready" } : { item, rank: 2, text: "not ready" };
  } catch {
    return { item, rank: 3, text: "no answer" };
  }
}

async function showLost() {
  const banner = byId("connection");
  banner.querySelector("[data-updated]").textContent = updatedAt.toLocaleTimeString();
  banner.hidden = false;
  const items = all("[data-other]", banner);
  const answers = (await Promise.all(items.map(askNode))).sort((one, other) => one.rank - other.rank);
  if (banner.hidden || !answers.length) return;
  for (const { item, text } of answers) item.querySelector("small").textContent = text;
  if (answers.some(({ item }, position) => item !== items[position])) items[0].parentNode.append(...answers.map(({ item }) => item));
  const isBusy = document.activeElement.matches("form *") || document.querySelector("dialog[open]") || editedForms().length;
  if (answers[0].rank === 0 && "moves" in banner.dataset && !isBusy) location.assign(answers[0].item.querySelector("a").href);
}

// Forms

function valueOf(form, name) {
  const controls = [...form.elements].filter((control) => control.name === name && !control.disabled);
  return controls.find((control) => !["checkbox", "radio"].includes(control.type) || control.checked)?.value ?? "";
}

function showFields() {
  for (const part of all("form [data-when]")) {
    const [, name, negation, values] = part.dataset.when.match(/^([^!=]+)(!?)=(.*)$/);
    part.hidden = values.split(" ").includes(valueOf(part.closest("form"), name)) === Boolean(negation);
    for (const control of all("input, select, textarea", part)) control.disabled = Boolean(control.closest("[data-when][hidden]"));
  }
  for (const part of all("[data-selection], [data-select-all]")) {
    const boxes = all(`input[type=checkbox][name="${part.dataset.selection ?? part.dataset.selectAll}"]`);
    const count = boxes.filter((box) => box.checked).length;
    if (part.dataset.selectAll) {
      part.checked = count > 0 && count === boxes.length;
      part.indeterminate = count > 0 && count < boxes.length;
    } else {
      part.hidden = count === 0;
      for (const counter of all("[data-count]", part)) counter.textContent = count;
    }
  }
}

on("change", "[data-select-all]", (master) => {
  for (const box of all(`input[type=checkbox][name="${master.dataset.selectAll}"]`)) box.checked = master.checked;
});
on("change", "[data-into]", async (input) => {
  if (!input.files.length) return;
  const [file] = input.files;
  const field = byId(input.dataset.into);
  const text = await file.text();
  if (/[\0\ufffd]/.test(text)) {
    // As text, an archive, a database or another encoding than UTF-8 would be damaged.
    const reader = new FileReader();
    reader.onload = () => (field.value = reader.result);
    reader.readAsDataURL(new Blob([file], { type: "application/octet-stream" }));
  } else field.value = text;
});
on("change", "input, select", showFields);

on("click", "[data-dialog]", (opener, event) => {
  event.preventDefault();
  const dialog = byId(opener.dataset.dialog);
  for (const { name, value } of opener.attributes) {
    if (!name.startsWith("data-set-")) continue;
    // The dialog is now about another object than the one that was refused.
    for (const error of all("[role=alert]", dialog)) error.remove();
    const field = name.slice("data-set-".length).replaceAll("-", "_");
    for (const control of all(`[name="${field}"]`, dialog)) control.value = value;
    for (const text of all(`[data-text="${field}"]`, dialog)) text.textContent = value;
  }
  showFields();
  dialog.showModal();
});
on("click", "[data-close]", (button) => button.closest("dialog").close());
on("click", "[data-dismiss]", (link, event) => {
  event.preventDefault();
  link.closest(".toast, .message").remove();
});

on("click", "[data-copy]", (button) => {
  // navigator.clipboard needs HTTPS.
  const field = Object.assign(document.createElement("textarea"), { value: button.dataset.copy, className: "hidden" });
  button.after(field);
  field.select();
  const isCopied = document.execCommand("copy");
  field.remove();
  button.focus();
  button.classList.toggle("copied", isCopied);
  button.title = isCopied ? "Copied" : "Could not copy";
  setTimeout(() => button.classList.remove("copied"), 2000);
});

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") event.target.closest("form")?.querySelector("[data-cancel]")?.click();
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input:not([type=checkbox]), select, textarea")) return;
  event.preventDefault();
  byId("search")?.focus();
});

// Charts

on("pointermove", "[data-plot]", (plot, event) => {
  const { start_ms: startMs, step_ms: stepMs, series } = JSON.parse(plot.dataset.plot);
  const outer = plot.getBoundingClientRect();
  const style = getComputedStyle(plot);
  const left = parseFloat(style.paddingLeft);
  const width = outer.width - left - parseFloat(style.paddingRight);
  const share = Math.min(1, Math.max(0, (event.clientX - outer.left - left) / width));
  const position = Math.round(share * (Object.values(series)[0].length - 1));
  const time = new Date(startMs + position * stepMs).toISOString().slice(0, 16).replace("T", " ");
  const lines = Object.entries(series).map(([name, values]) => `${name}: ${values[position] ?? "no data"}`);
  const reading = plot.querySelector(".reading") ?? plot.appendChild(Object.assign(document.createElement("div"), { className: "reading" }));
  reading.dataset.lines = [`${time} UTC`, ...lines].join("\n");
  reading.classList.toggle("flipped", share > 0.5);
  reading.style.left = `${left + share * width}px`;
});

// Preferences of this browser

function remember(key, value) {
  try {
    localStorage.setItem(key, value);
  } catch {
    // Without storage, the choice lasts as long as the page.
  }
}

function isHidden(id) {
  try {
    return localStorage.getItem(`hide ${id}`) !== null;
  } catch {
    return false;
  }
}

on("click", "[data-hide]", ({ dataset }) => {
  remember(`hide ${dataset.hide}`, "");
  byId(dataset.hide).hidden = true;
});

function showTheme() {
  byId("theme").textContent = `Theme: ${document.documentElement.dataset.theme || "system"}`;
  byId("theme").hidden = false;
}

on("click", "#theme", () => {
  const { dataset } = document.documentElement;
  dataset.theme = THEMES[(THEMES.indexOf(dataset.theme ?? "") + 1) % THEMES.length];
  showTheme();
  remember("theme", dataset.theme);
});

function prepare() {
  showFields();
  for (const { dataset } of all("[data-hide]")) byId(dataset.hide).hidden = isHidden(dataset.hide);
  for (const input of all("[data-into]")) input.hidden = false;
  for (const dialog of all("dialog[open]:not(:modal)")) {
    dialog.close();
    dialog.showModal();
  }
}

prepare();
showLocalTimes(document);
showTheme();
document.querySelector("[aria-invalid]:enabled")?.focus();
if (MESSAGE_PARAMETERS.some((name) => new URLSearchParams(location.search).has(name))) setAddress(location.href);
followChanges();
refreshIn(REFRESH_MS);
