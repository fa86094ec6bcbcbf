// Moves the secret of the setup link from the address bar into the form.
function takeCode() {
  if (!location.hash) return;
  const input = document.querySelector('[name="code"]');
  if (!input) {
    // This page shows a problem. It may be the response to a form, which a reload would send again.
    const link = location.href;
    history.replaceState(null, "", "/");
    return location.replace(link);
  }
  input.type = "hidden";
  input.value = location.hash.slice(1);
  input.closest(".field")?.replaceWith(input);
  history.replaceState(null, "", location.pathname);
}

if (document.querySelector('[name="code"]')) takeCode();
else history.replaceState(null, "", location.pathname); // so that the same link counts as a change
addEventListener("hashchange", takeCode); // the link was pasted into a tab that shows this page
