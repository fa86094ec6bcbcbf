// Moves the secret of the setup link from the address bar into the form.
function takeCode() {
  if (!location.hash) return;
  const input = document.querySelector('[name="code"]');
  input.type = "hidden";
  input.value = location.hash.slice(1);
  input.closest(".field")?.replaceWith(input);
  history.replaceState(null, "", location.pathname);
}

takeCode();
addEventListener("hashchange", takeCode); // the link was pasted into a tab that shows this page
