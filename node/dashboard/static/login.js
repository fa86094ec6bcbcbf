// A refused login is the response to a form. Without this, Back leads to the browser's error page, and a reload sends the password again.
history.replaceState(null, "", document.querySelector("[name=page]")?.value);
