// One gesture is one write. A fast node answers the first half of a double click before the second half arrives, which
// then hits whatever has taken the button's place: Undrain after Drain, or the next row's Delete.

const GESTURE_MS = 500; // the usual time for a double click

const { documentElement: root } = document;
let hasLastClickWritten = false;

function ignore(event) {
  event.preventDefault();
  event.stopImmediatePropagation();
}

function capture(type, handle) {
  addEventListener(type, handle, { capture: true });
}

// A user may have set a longer time for double clicks, and the first click may only have opened a dialog.
capture("click", (event) => {
  const button = event.target.closest("button");
  const writes = button?.type === "submit" && Boolean(button.form?.matches("[method=post]"));
  if (event.detail > 1 && (writes || hasLastClickWritten)) ignore(event);
  else hasLastClickWritten = writes;
});

// Not all browsers count taps, and none counts keys. While the attribute is set, style.css lets no tap through.
capture("submit", (event) => {
  if (!event.target.matches("[method=post]")) return;
  if (root.hasAttribute("data-writing")) return ignore(event);
  root.setAttribute("data-writing", "");
  setTimeout(() => root.removeAttribute("data-writing"), GESTURE_MS);
});

capture("keydown", (event) => {
  if (event.key === "Enter" && event.repeat && !event.target.matches("textarea")) ignore(event);
});
