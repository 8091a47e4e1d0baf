
// Live regions, filters and sorting. A refresh loads the page again and changes only the nodes that differ,
// so that focus, scroll positions and open `details` survive it.
{
  const INTERVAL_MS = 5000;
  const TIMEOUT_MS = 20000;
  let timer;
  let inFlight;
  let isPointerDown = false;

  const morph = (old, fresh) => {
    if (old.nodeName !== fresh.nodeName || old.id !== fresh.id) return old.replaceWith(fresh);
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
      return;
    }
    if (old.matches("dialog[open]") || old.isEqualNode(fresh)) return;
    for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
      const value = fresh.getAttribute(name);
      if (name === "open" || value === old.getAttribute(name)) continue;
      if (value === null) old.removeAttribute(name);
      else old.setAttribute(name, value);
    }
    const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
    freshes.forEach((child, index) => (olds[index] ? morph(olds[index], child) : old.append(child)));
    olds.slice(freshes.length).forEach((child) => child.remove());
  };

  const CONTROLS = "a, button, summary";
  const ATTRIBUTES = ["href", "data-api", "data-body", "data-fill"];
  // The URL of a column's heading changes with each click.
  const identity = (element) =>
    element.dataset.sort
      ? `${element.dataset.sort} ${element.textContent}`
      : ATTRIBUTES.map((name) => element.getAttribute(name)).join();

  const update = (page, isForced) => {
    const selection = getSelection();
    const focused = document.activeElement;
    const target = focused?.matches(CONTROLS) ? identity(focused) : null;
    ottla.localize(page);
    for (const region of document.querySelectorAll("[data-live], #subtitle, #sections")) {
      const fresh = page.getElementById(region.id);
      const isSelected = !selection.isCollapsed && selection.containsNode(region, true);
      if (!fresh || (!isForced && (isSelected || isPointerDown))) continue;
      const hadFocus = target !== null && region.contains(focused);
      morph(region, fresh);
      // If rows have moved, the focus follows its link or button.
      if (hadFocus && (!focused.isConnected || identity(focused) !== target)) {
        const moved = [...region.querySelectorAll(CONTROLS)].find((other) => identity(other) === target);
        if (moved) moved.focus({ preventScroll: true });
        else focused.blur();
      }
    }
  };

  const showProblem = (...content) => {
    const banner = document.getElementById("connection");
    const message = ottla.element("div", {}, ...content);
    if (banner.textContent !== message.textContent) banner.replaceChildren(message);
    banner.hidden = !content.length;
    document.body.classList.toggle("stale", !banner.hidden);
  };

  const load = async (isForced) => {
    clearTimeout(timer);
    if (!document.querySelector("[data-live]") || (document.hidden && !isForced)) return;
    inFlight?.abort();
    const request = (inFlight = new AbortController());
    try {
      const signal = AbortSignal.any([request.signal, AbortSignal.timeout(TIMEOUT_MS)]);
      const response = await fetch(location.href, { signal, cache: "no-store" });
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      if (response.status === 401 || new URL(response.url).pathname === "/login") {
        const href = `/login?next=${encodeURIComponent(location.pathname + location.search)}`;
        return showProblem("Your session has ended. ", ottla.element("a", { href }, "Log in again"));
      }
      if (response.ok) {
        showProblem();
        update(page, isForced);
      } else {
        const reason = page.getElementById("error")?.textContent ?? `HTTP status ${response.status}.`;
        showProblem(`This page is out of date. ${reason}`);
      }
    } catch {
      if (request.signal.aborted) return;
      showProblem("The node is unreachable, so this page is out of date. Retrying…");
    }
    timer = setTimeout(load, INTERVAL_MS);
  };

  // Shows the current state, after a change.
  ottla.refresh = () => (document.querySelector("[data-live]") ? load(true) : location.reload());

  document.addEventListener("DOMContentLoaded", () => (timer = setTimeout(load, INTERVAL_MS)));
  document.addEventListener("visibilitychange", () => load(false));
  for (const type of ["pointerdown", "pointerup", "pointercancel", "contextmenu"]) {
    document.addEventListener(type, () => (isPointerDown = type === "pointerdown"));
  }

  // Sorting keeps the focus and the scroll position. Outside of a live region, the link loads its page.
  ottla.on("click", "[data-live] a[data-sort]", (link, event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    const url = new URL(location.href);
    url.searchParams.delete("page");
    url.searchParams.set(link.dataset.sort, new URL(link.href).searchParams.get(link.dataset.sort));
    history.replaceState(null, "", url);
    ottla.refresh();
  });

  const applyFilter = (form) => {
    const url = new URL(location.href);
    url.searchParams.delete("page");
    for (const control of form.elements) url.searchParams.delete(control.name);
    for (const [name, value] of new FormData(form)) if (value) url.searchParams.append(name, value);
    history.replaceState(null, "", url);
    ottla.refresh();
  };
  let debounce;
  ottla.on("input", "form[data-filter]", (form) => {
    clearTimeout(debounce);
    if (document.querySelector("[data-live]")) debounce = setTimeout(applyFilter, 200, form);
  });
  ottla.on("submit", "form[data-filter]", (form, event) => {
    event.preventDefault();
    applyFilter(form);
  });
}
