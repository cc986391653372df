// The secret of a console without --login. It comes with the link that the console prints, and goes with each request.
//
// It is kept in localStorage, which belongs to one port. A cookie would also go to the other ports of 127.0.0.1, where any user of
// the machine can listen.

const KEY = "outbox-console-secret";

// A browser can be set to refuse storage. Then the secret lasts until the page is left.
let unstored = null;

function store(given) {
  try {
    localStorage.setItem(KEY, given);
  } catch {
    unstored = given;
  }
}

// It is read for each request, since another tab may have opened a newer link.
export function secret() {
  try {
    return unstored ?? localStorage.getItem(KEY);
  } catch {
    return null;
  }
}

// The secret leaves the address, so that a screenshot or an address that is sent to a colleague does not have it.
function takeFromAddress() {
  const url = new URL(location);
  const given = url.searchParams.get("secret");
  if (given === null) return;
  // fetch() refuses some characters in a header, so a garbled link would make each later request fail.
  if (/^[0-9a-f]+$/.test(given) && given.length <= 64) store(given);
  url.searchParams.delete("secret");
  history.replaceState(null, "", url);
}

// Calls the function when another tab has opened a link.
export const onNewSecret = (act) => addEventListener("storage", ({key}) => key === KEY && act());

takeFromAddress();
