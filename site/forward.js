// For each heading that has moved from X.md to X-tables.md, X.md keeps an empty anchor. A link to it leads on to the heading.
function forwardMovedAnchor() {
  const target = document.getElementById(location.hash.slice(1));
  if (target?.matches("article p > a:empty:not([href])") && /\/(reference|troubleshooting)\.html$/.test(location.pathname)) {
    location.replace(location.pathname.replace(/\.html$/, "-tables.html") + location.hash);
  }
}
addEventListener("hashchange", forwardMovedAnchor);
forwardMovedAnchor();
