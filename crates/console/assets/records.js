// The record browser and its live tail. The server renders and escapes all records; this script requests
// them, and moves the elements into the page. Aborting a request closes its connection, which ends the scan.
"use strict";

ottla.on("ottla:done", "#produce form", (_, { detail }) =>
  ottla.toast(`Produced the record at offset ${detail.offset} of partition ${detail.partition}.`),
);

if (document.getElementById("records")) {
  const TAIL_INTERVAL_MS = 1000;
  const TAIL_LIMIT = 100;
  const TAIL_ROWS_MAX = 500;
  const ROWS_MAX = 2000;

  const ids = ["scan", "records", "notes", "rows", "nothing", "progress", "cancel", "more", "tail"];
  const [form, card, notes, rows, nothing, progress, cancel, more, tail] = ids.map((id) =>
    document.getElementById(id),
  );
  // The parameters of the current list, and the cursor with which it continues.
  let query;
  let cursor;
  // "off", "running" or "paused".
  let tailState = "off";
  let inFlight;
  let timer;

  const load = async (url, signal) => {
    const response = await fetch(url, { signal, cache: "no-store" }).catch((error) => {
      throw signal?.aborted ? error : new Error("The node is unreachable.");
    });
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (response.status === 401 || new URL(response.url).pathname === "/login") {
      throw new Error("Your session has ended. Reload the page to log in.");
    }
    if (!response.ok) {
      const message = page.getElementById("error")?.textContent ?? `HTTP status ${response.status}.`;
      throw Object.assign(new Error(message), { isTransient: [429, 503].includes(response.status) });
    }
    ottla.localize(page);
    return page;
  };

  const errorNotice = (error) =>
    ottla.element("div", { className: "notice critical", role: "alert" }, error.message);

  // Keeps the earlier notes, because a batch that was skipped stays missing from the list.
  const showNotes = (fresh) => {
    for (const note of [...notes.children]) if (!note.querySelector("[data-lasting]")) note.remove();
    const shown = [...notes.children].map((note) => note.textContent);
    notes.append(...fresh.filter((note) => !shown.includes(note.textContent)));
    while (notes.children.length > 20) notes.firstChild.remove();
  };

  // Shows at most one of the footer's buttons, and keeps the focus on it.
  const offer = (button, label) => {
    const hadFocus = [cancel, more].includes(document.activeElement);
    for (const other of [cancel, more]) other.hidden = other !== button;
    if (label) button.textContent = label;
    if (hadFocus) button?.focus({ preventScroll: true });
  };

  const stop = () => {
    clearTimeout(timer);
    inFlight?.abort();
    card.ariaBusy = null;
  };

  // Runs one scan, and returns its parts. Returns nothing if it is aborted.
  const scan = async (parameters) => {
    const { signal } = (inFlight = new AbortController());
    if (cursor) parameters.set("cursor", cursor);
    try {
      const page = await load(`${card.dataset.rows}?${parameters}`, signal);
      if (signal.aborted) return null;
      const part = (id) => [...page.getElementById(id).childNodes];
      const { dataset } = page.getElementById("result");
      cursor = dataset.cursor;
      showNotes(part("notes"));
      nothing.replaceChildren(...part("nothing"));
      return { rows: part("rows"), progress: part("progress"), more: dataset.more };
    } catch (error) {
      if (signal.aborted) return null;
      showNotes([errorNotice(error)]);
      return { error };
    }
  };

  const count = () => {
    const total = rows.querySelectorAll(".record").length;
    return total ? `${total.toLocaleString("en-US")} record${total === 1 ? "" : "s"} shown. ` : "";
  };

  const loadMore = async () => {
    stop();
    card.ariaBusy = "true";
    progress.textContent = "Scanning…";
    offer(cancel);
    const result = await scan(new URLSearchParams(query));
    if (!result) return;
    card.ariaBusy = null;
    if (result.error) {
      progress.textContent = "The scan failed.";
      return offer(more, "Retry");
    }
    rows.append(...result.rows);
    while (rows.children.length > ROWS_MAX) rows.firstChild.remove();
    progress.replaceChildren(count(), ...result.progress);
    progress.normalize();
    offer(result.more ? more : null, result.more);
  };

  const setTail = (state) => {
    tailState = tail.dataset.state = state;
    tail.lastChild.textContent = { off: "Live tail", running: "Pause", paused: "Resume" }[state];
    if (state === "off") return;
    const live = `Live. The newest ${TAIL_ROWS_MAX} rows are kept.`;
    progress.textContent = state === "paused" ? "Paused." : live;
    offer(more, "Stop the tail");
  };

  const follow = async () => {
    const parameters = new URLSearchParams(query);
    parameters.set("from", "tail");
    parameters.set("limit", TAIL_LIMIT);
    // A hidden tab reads nothing. The next scan reports what it has skipped.
    const result = document.hidden && cursor ? { rows: [] } : await scan(parameters);
    if (!result) return;
    if (result.error && !result.error.isTransient) return setTail("paused");
    rows.prepend(...(result.rows ?? []));
    while (rows.children.length > TAIL_ROWS_MAX) rows.lastChild.remove();
    timer = setTimeout(follow, TAIL_INTERVAL_MS);
  };

  const clear = () => {
    stop();
    cursor = null;
    for (const part of [rows, notes, nothing]) part.replaceChildren();
    query = new URLSearchParams([...new FormData(form)].filter(([, value]) => value));
    history.replaceState(null, "", location.pathname + (query.size ? `?${query}` : ""));
  };

  const restart = () => {
    clear();
    if (tailState === "off") return loadMore();
    setTail("running");
    follow();
  };

  const pause = () => {
    stop();
    setTail("paused");
  };

  form.addEventListener("submit", (event) => {
    event.preventDefault();
    restart();
  });
  form.addEventListener("change", ({ target }) => {
    if (target.name === "from") setTail("off");
    if (target.matches("select") && form.checkValidity()) restart();
    else if (target.name === "from") {
      stop();
      progress.textContent = `Enter the ${target.value}, and search.`;
      offer(null);
    }
  });
  cancel.addEventListener("click", () => {
    stop();
    progress.textContent = `${count()}The scan was canceled.`;
    offer(more, "Continue the scan");
  });
  more.addEventListener("click", () => {
    if (tailState === "off") return loadMore();
    setTail("off");
    restart();
  });
  tail.addEventListener("click", () => {
    if (tailState === "running") return pause();
    if (tailState === "off") {
      form.elements.from.value = "";
      form.dispatchEvent(new Event("input", { bubbles: true }));
      clear();
    }
    setTail("running");
    follow();
  });
  ottla.on("ottla:done", "#produce form", () => tailState === "off" && !query.has("from") && restart());

  const inspect = async (row, url) => {
    const content = await load(url).then((page) => page.querySelector(".inspector"), errorNotice);
    const view = row.contains(document.activeElement) && document.activeElement.dataset.view;
    [...row.children].slice(1).forEach((child) => child.remove());
    row.append(content);
    if (view) row.querySelector(`[data-view=${view}]`)?.focus();
  };
  // The event does not bubble.
  rows.addEventListener(
    "toggle",
    ({ target }) => {
      if (!target.open) return;
      // New rows would push the opened one out of sight.
      if (tailState === "running") pause();
      if (!target.querySelector(".inspector")) inspect(target, target.dataset.url);
    },
    { capture: true },
  );
  ottla.on("click", ".record [data-view]", (link, event) => {
    event.preventDefault();
    inspect(link.closest(".record"), link.href);
  });

  // The shared script prepares the form on this event, in listeners that run before this one.
  document.addEventListener("DOMContentLoaded", restart);
}
