
// Dialogs, and the forms and buttons that call the JSON API. `src/view.rs` describes their attributes.
{
  // Sends a request, and returns the decoded response. A failure throws an error with the server's message.
  ottla.api = async (method, url, body, signal) => {
    const headers = { "X-Ottla-Console": "1", "Content-Type": "application/json" };
    const text = typeof body === "string" ? body : JSON.stringify(body);
    const response = await fetch(url, { method, headers, body: text, signal }).catch((error) => {
      throw signal?.aborted ? error : new Error("The node is unreachable.");
    });
    const result = await response.json().catch(() => null);
    if (response.ok) return result;
    if (response.status === 401) throw new Error("Your session has ended. Reload the page to log in.");
    const message = result?.error ?? `HTTP status ${response.status}`;
    throw new Error(message.charAt(0).toUpperCase() + message.slice(1).replaceAll("`", '"'));
  };

  const split = (text, separator) => text.split(separator).map((part) => part.trim()).filter(Boolean);
  const pair = (line) => {
    const index = line.indexOf("=");
    if (index < 1) throw new Error(`Write "${line}" as key=value.`);
    return [line.slice(0, index).trim(), line.slice(index + 1).trim()];
  };
  const number = (text) => {
    if (!Number.isFinite(Number(text))) throw new Error(`"${text}" is not a number.`);
    return Number(text);
  };
  const PARSERS = {
    number,
    json: JSON.parse,
    list: (text) => split(text, /[,\n]/),
    pairs: (text) => Object.fromEntries(split(text, "\n").map(pair)),
    entries: (text) => split(text, "\n").map(pair).map(([name, value]) => ({ name, value })),
  };

  // Adds the pairs of a field `a` to those of the fields `a[b]` before it.
  const merge = (earlier, value) => {
    if (typeof earlier !== "object") return value;
    const twice = Object.keys(value).find((key) => Object.hasOwn(earlier, key));
    if (twice) throw new Error(`"${twice}" is set twice.`);
    return { ...earlier, ...value };
  };

  const readForm = (form) => {
    const body = {};
    for (const control of form.querySelectorAll(":is(input, select, textarea)[name]:enabled")) {
      if (control.type === "radio" && !control.checked) continue;
      if (control.value === "" && !("keepEmpty" in control.dataset)) continue;
      const parse = PARSERS[control.dataset.type ?? control.type] ?? String;
      const value = control.type === "checkbox" ? control.checked : parse(control.value);
      const [, outer, inner] = control.name.match(/^(.+?)\[(.+)\]$/) ?? [];
      if (outer) (body[outer] ??= {})[inner] = value;
      else body[control.name] = control.name in body ? merge(body[control.name], value) : value;
    }
    return body;
  };

  // Captures the request of a form or button, because a refresh may reuse the element for another row.
  const describe = (element) => {
    const isForm = element.matches("form");
    const value = (name) => element.elements.namedItem(name)?.value ?? "";
    const expand = (text, encode = String) =>
      isForm ? text?.replace(/\{([\w.]+)\}/g, (_, name) => encode(value(name))) : text;
    const data = element.dataset;
    const [method, url] = data.api.split(" ");
    return {
      element,
      method,
      url: new URL(expand(url, encodeURIComponent), location.href),
      body: isForm ? readForm(element) : (data.body ?? "{}"),
      label: (element.querySelector("[type=submit]") ?? element).textContent,
      consequence: expand(data.confirm),
      name: expand(data.confirmName),
      needsTyping: "confirmTyped" in data,
      detailsUrl: data.confirmDetails,
      done: expand(data.done),
      then: expand(data.then, encodeURIComponent),
    };
  };

  const showError = (source, message) => {
    const box = source.querySelector("[data-error]");
    if (box) Object.assign(box, { textContent: message, hidden: !message });
    else if (message) ottla.toast(message, "critical");
  };

  // `source` is the form or button that shows the progress and the error.
  const send = async (request, source) => {
    const button = source.querySelector("[type=submit]") ?? source;
    if (button.ariaDisabled) return;
    button.ariaDisabled = "true";
    showError(source, "");
    try {
      const detail = await ottla.api(request.method, request.url, request.body);
      for (const element of [source, request.element]) element.closest("dialog")?.close();
      request.element.dispatchEvent(new CustomEvent("ottla:done", { bubbles: true, detail }));
      const isLeaving = request.then || !document.querySelector("[data-live]");
      if (request.done && isLeaving) ottla.stored("sessionStorage", "toast", request.done);
      else if (request.done) ottla.toast(request.done);
      if (request.then) location.assign(request.then);
      else ottla.refresh();
    } catch (error) {
      showError(source, error.message);
    } finally {
      button.ariaDisabled = null;
    }
  };

  const showDetails = async (dialog, url) => {
    // Each confirmation gets a new list, so that a late response for an earlier one is not shown.
    const previous = dialog.querySelector("[data-part=details]");
    const list = previous.cloneNode();
    previous.replaceWith(list);
    list.hidden = !url;
    if (!url) return;

    const item = (textContent) => Object.assign(document.createElement("li"), { textContent });
    list.append(item("Loading the details…"));
    try {
      const { lines } = await ottla.api("GET", url);
      list.replaceChildren(...lines.map(item));
    } catch (error) {
      list.replaceChildren(item(`The details are unknown. ${error.message}`));
    }
  };

  const confirmThenSend = (request) => {
    const dialog = document.getElementById("confirmation");
    const [form, input, button] = ["form", "input", "[type=submit]"].map((s) => dialog.querySelector(s));
    // A name that is long or has unusual characters cannot be typed.
    const needsTyping = request.needsTyping && /^[ -~]{1,249}$/.test(request.name);
    dialog.querySelector("h2").textContent = button.textContent = request.label;
    dialog.querySelector("[data-part=text]").textContent = request.consequence;
    showDetails(dialog, request.detailsUrl);
    dialog.querySelector("[data-part=name]").textContent = needsTyping ? request.name : "";
    input.value = "";
    input.closest("label").hidden = !needsTyping;
    input.oninput = () => (button.disabled = needsTyping && input.value !== request.name);
    input.oninput();
    if (request.name !== undefined) request.url.searchParams.set("confirm", request.name);
    form.onsubmit = (event) => {
      event.preventDefault();
      send(request, form);
    };
    showError(form, "");
    dialog.showModal();
  };

  const start = (element, event) => {
    event.preventDefault();
    try {
      const request = describe(element);
      if (request.consequence === undefined) send(request, element);
      else confirmThenSend(request);
    } catch (error) {
      showError(element, error.message);
    }
  };
  ottla.on("submit", "form[data-api]", start);
  ottla.on("click", "button[data-api]", start);

  const showConditionalParts = (form) => {
    for (const part of form.querySelectorAll("[data-when]")) {
      const [name, values] = part.dataset.when.split("=");
      const chosen = form.elements.namedItem(name).value.split(",");
      part.hidden = !values.split(",").some((value) => chosen.includes(value));
      for (const control of part.querySelectorAll("[name]")) control.disabled = part.hidden;
    }
  };
  ottla.on("input", "form", showConditionalParts);
  ottla.on("input", "[data-outdates]", (form) => document.getElementById(form.dataset.outdates)?.remove());

  const open = (dialog, values) => {
    const form = dialog.querySelector("form");
    if (form) {
      form.reset();
      for (const [name, value] of Object.entries(values)) {
        const control = form.elements.namedItem(name);
        if (control) control[control.type === "checkbox" ? "checked" : "value"] = value ?? "";
      }
      showConditionalParts(form);
      showError(form, "");
    }
    dialog.showModal();
  };
  ottla.on("click", "[data-open]", ({ dataset }) =>
    open(document.getElementById(dataset.open), JSON.parse(dataset.fill ?? "{}")),
  );
  ottla.on("click", "[data-close]", (button) => button.closest("dialog").close());

  document.addEventListener("DOMContentLoaded", () => {
    document.querySelectorAll("form").forEach(showConditionalParts);
    const linked = document.getElementById(location.hash.slice(1));
    if (!linked?.matches("main:not(.read-only) dialog")) return;
    history.replaceState(null, "", location.pathname + location.search);
    open(linked, {});
  });
}
