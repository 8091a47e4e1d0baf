// The record browser and its live tail. The server renders and escapes all records; this script requests
// them, and moves the elements into the page. Aborting a request closes its connection, which ends the scan.
"use strict";

ottla.on("ottla:done", ":is(#produce, #resend) form", (_, { detail }) => {
  const message = `Produced the record at offset ${detail.offset} of partition ${detail.partition}.`;
  // A page without live regions is about to reload.
  if (document.querySelector("[data-live]")) ottla.toast(message);
  else ottla.stored("sessionStorage", "toast", message);
});

// Returns the response with one part of an export. A failure throws an error with the server's message.
const fetchExport = async (url, signal) => {
  const response = await fetch(url, { signal, cache: "no-store" }).catch((error) => {
    throw signal?.aborted ? error : new Error("The node is unreachable.");
  });
  if (response.ok) return response;
  const message = (await response.json().catch(() => null))?.error ?? `HTTP status ${response.status}`;
  throw new Error(`${message.charAt(0).toUpperCase()}${message.slice(1).replaceAll("`", '"')}.`);
};

ottla.on("click", "[data-copy-from]", async (button) => {
  try {
    const line = await (await fetchExport(button.dataset.copyFrom)).text();
    if (!line) throw new Error("The record could not be read. It may have been deleted.");
    if (navigator.clipboard) await navigator.clipboard.writeText(line);
    else {
      // The clipboard's API is available only on localhost and with TLS.
      const area = ottla.element("textarea", { className: "sr-only", value: line });
      button.after(area);
      area.select();
      const isCopied = document.execCommand("copy");
      area.remove();
      if (!isCopied) throw new Error("The browser does not allow copying.");
    }
    ottla.toast("Copied.");
  } catch (error) {
    ottla.toast(error.message, "critical");
  }
});

if (document.getElementById("records")) {
  const TAIL_INTERVAL_MS = 1000;
  const TAIL_LIMIT = 100;
  const TAIL_ROWS_MAX = 500;
  const ROWS_MAX = 2000;
  const EXPORT_SIZE_MAX = 100 << 20;

  const ids = ["scan", "records", "notes", "rows", "nothing", "progress", "cancel", "more", "tail"];
  const [form, card, notes, rows, nothing, progress, cancel, more, tail] = ids.map((id) =>
    document.getElementById(id),
  );
  const headings = document.getElementById("headings");
  const api = `/api/v1${card.dataset.rows.replace(/rows$/, "records")}`;
  const plural = (count, noun) => `${count.toLocaleString("en-US")} ${noun}${count === 1 ? "" : "s"}`;
  // While the rows are sorted by a column: all of them, in the order of the scan.
  let scanOrder;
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
      if (!headings.firstChild) headings.append(...part("headings"));
      return { rows: part("rows"), progress: part("progress"), more: dataset.more };
    } catch (error) {
      if (signal.aborted) return null;
      showNotes([errorNotice(error)]);
      return { error };
    }
  };

  const count = () => {
    const total = rows.querySelectorAll(".record").length;
    return total ? `${plural(total, "record")} shown. ` : "";
  };

  // A log has no index of its contents, so a column sorts only the rows that are shown, and a note says so.
  const sortNote = ottla.element("strong", {});
  const sort = (heading, order) => {
    for (const other of headings.querySelectorAll("[data-order]")) delete other.dataset.order;
    if (scanOrder) rows.append(...scanOrder);
    sortNote.remove();
    scanOrder = order && [...rows.children];
    if (!order) return;
    heading.dataset.order = order;
    const keyed = [...rows.querySelectorAll(".record")].map((row) => {
      const nodes = [...(row.firstChild.children[heading.dataset.column]?.childNodes ?? [])];
      const text = nodes.map((node) => (node.className === "label" ? "" : node.textContent)).join("");
      return { row, text, number: text.trim() ? Number(text) : NaN };
    });
    const collator = new Intl.Collator("en", { numeric: true });
    const compare = (a, b) =>
      isNaN(a.number) - isNaN(b.number) || a.number - b.number || collator.compare(a.text, b.text);
    keyed.sort((a, b) => (order === "ascending" ? compare(a, b) : compare(b, a)));
    rows.append(...keyed.map(({ row }) => row));
    const shown = plural(keyed.length, "record");
    sortNote.textContent = `Only the ${shown} shown are sorted by ${heading.textContent}, ${order}. `;
    // Above the rows, the note would move the heading away from the pointer.
    progress.prepend(sortNote);
  };
  ottla.on("click", "#headings button", (heading) => {
    if (tailState === "running") pause();
    sort(heading, { undefined: "ascending", ascending: "descending" }[heading.dataset.order]);
  });

  const loadMore = async () => {
    stop();
    card.ariaBusy = "true";
    progress.textContent = "Scanning…";
    offer(cancel);
    const result = await scan(new URLSearchParams(query));
    if (!result) return;
    card.ariaBusy = null;
    const heading = headings.querySelector("[data-order]");
    const order = heading?.dataset.order;
    sort();
    if (result.error) {
      progress.textContent = "The scan failed.";
      return offer(more, "Retry");
    }
    rows.append(...result.rows);
    while (rows.children.length > ROWS_MAX) rows.firstChild.remove();
    progress.replaceChildren(count(), ...result.progress);
    progress.normalize();
    sort(heading, order);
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
    sort();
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

  // The field `until` only selects one of two others.
  const parametersOf = (form) =>
    new URLSearchParams([...new FormData(form)].filter(([name, value]) => value && name !== "until"));

  const clear = () => {
    stop();
    cursor = scanOrder = null;
    for (const part of [headings, rows, notes, nothing]) part.replaceChildren();
    query = parametersOf(form);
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
    const isRange = ["from", "until"].includes(target.name);
    if (isRange) setTail("off");
    if (target.matches("select") && form.checkValidity()) restart();
    else if (isRange) {
      stop();
      progress.textContent = `Enter the ${target.value || "range"}, and search.`;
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
      form.elements.from.value = form.elements.until.value = "";
      form.dispatchEvent(new Event("input", { bubbles: true }));
      clear();
    }
    setTail("running");
    follow();
  });
  ottla.on("ottla:done", "#produce form", () => tailState === "off" && !query.has("from") && restart());
  ottla.on("ottla:done", "#deletion button", restart);

  const show = (box, message) => Object.assign(box, { textContent: message, hidden: !message });

  const save = (parts, name) => {
    const href = URL.createObjectURL(new Blob(parts));
    ottla.element("a", { href, download: name }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60000);
  };

  ottla.on("submit", "#export form", async (options, event) => {
    event.preventDefault();
    const dialog = options.closest("dialog");
    const [status, alert, button] = ["[role=status]", "[role=alert]", "[type=submit]"].map((selector) =>
      options.querySelector(selector),
    );
    if (button.ariaDisabled) return;
    const format = options.elements.format.value;
    const parameters = new URLSearchParams(query);
    parameters.set("format", format);
    if (format !== "csv") parameters.delete("columns");
    const request = new AbortController();
    dialog.onclose = () => request.abort();
    button.ariaDisabled = "true";
    show(alert, "");
    // Without the byte order mark, Excel does not read UTF-8.
    const parts = format === "csv" ? ["\ufeff"] : [];
    let [total, size, failure] = [0, 0, ""];
    try {
      for (;;) {
        show(status, `Exporting… ${plural(total, "record")} so far.`);
        const response = await fetchExport(`${api}/export?${parameters}`, request.signal);
        const part = await response.blob();
        parts.push(part);
        size += part.size;
        total += Number(response.headers.get("ottla-record-count"));
        if (!response.headers.has("ottla-cursor")) break;
        if (size >= EXPORT_SIZE_MAX) {
          throw new Error('An export ends at 100 MiB. Narrow the search, or use "ottla consume --json".');
        }
        parameters.set("cursor", response.headers.get("ottla-cursor"));
      }
    } catch (error) {
      failure = error.message;
    }
    button.ariaDisabled = null;
    show(status, "");
    if (request.signal.aborted) return;
    const topic = decodeURIComponent(api.split("/").at(-2));
    if (total || !failure) save(parts, `${topic}${failure ? "-partial" : ""}.${format}`);
    const saved = total ? `The file is incomplete: it has only ${plural(total, "record")}. ` : "";
    if (failure) return show(alert, saved + failure);
    dialog.close();
    ottla.toast(`Exported ${plural(total, "record")}.`);
  });

  ottla.on("submit", "#deletion form", async (options, event) => {
    event.preventDefault();
    const alert = show(options.querySelector("[role=alert]"), "");
    try {
      const plan = await ottla.api("GET", `${api}/deletion?${parametersOf(options)}`);
      if (!plan.record_count) throw new Error("There are no such records.");
      if (!options.closest("dialog").open) return;
      const records = plural(plan.record_count, "record");
      const button = document.querySelector("#deletion [data-api]");
      Object.assign(button.dataset, {
        body: JSON.stringify(plan),
        confirm:
          `This deletes ${records} from ${plural(plan.partitions.length, "partition")}, also for groups ` +
          "that have not read them. The number counts offsets. It cannot be undone.",
        done: `Deleted ${records}.`,
      });
      options.closest("dialog").close();
      button.click();
    } catch (error) {
      show(alert, error.message);
    }
  });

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
