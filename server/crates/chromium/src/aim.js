// Watches the next click, which is meant for the first element of a selector.
// If the page moves in between, the click does nothing, and `endClick` says so.
(selector) => {
  const watching = new AbortController();
  const options = { capture: true, signal: watching.signal };
  const isOnTarget = (event) => Boolean(document.querySelector(selector)?.contains(event.target));
  // Other elements, such as those that can be dragged, may act without the event `click`.
  const needsClick = document.querySelector(selector)?.matches(".btn, .row-link, [role=tab]");
  let isBeside = false;
  let isClicked = false;

  addEventListener("pointerdown", (event) => (isBeside = !isOnTarget(event)), options);
  addEventListener("click", (event) => (isClicked ||= isOnTarget(event)), options);
  for (const type of ["pointerdown", "mousedown", "pointerup", "mouseup", "click"]) {
    const block = (event) => {
      if (!isBeside) return;
      event.preventDefault();
      event.stopImmediatePropagation();
    };
    addEventListener(type, block, options);
  }

  window.endClick = () => {
    watching.abort();
    return isBeside || (needsClick && !isClicked && document.querySelector(selector)) ? "missed" : "hit";
  };
}
