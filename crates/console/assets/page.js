// The theme, local times, messages, keyboard shortcuts and the tooltips of charts.
"use strict";

const ottla = (window.ottla = {});

// Calls `handler(element, event)` for events inside an element that matches `selector`, now or in the future.
ottla.on = (type, selector, handler) =>
  document.addEventListener(type, (event) => {
    const element = event.target.closest?.(selector);
    if (element) handler(element, event);
  });

// Creates an element. Strings among the children become text, and never markup.
ottla.element = (tag, properties, ...children) => {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
};

// Reads, writes or (with `null`) removes a stored value. Browsers may deny access to the storage.
ottla.stored = (storage, key, value) => {
  try {
    if (value === undefined) return window[storage].getItem(key);
    if (value === null) window[storage].removeItem(key);
    else window[storage].setItem(key, value);
  } catch {}
  return null;
};

ottla.toast = (message, tone = "good") => {
  const toast = ottla.element("div", { className: `notice ${tone}` }, message);
  document.getElementById("toasts")?.append(toast);
  setTimeout(() => toast.remove(), tone === "good" ? 4000 : 10000);
};

{
  const root = document.documentElement;
  root.dataset.theme = ottla.stored("localStorage", "theme") ?? "system";
  ottla.on("click", "#theme", () => {
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    const current = root.dataset.theme === "system" ? system : root.dataset.theme;
    const next = current === "dark" ? "light" : "dark";
    root.dataset.theme = next === system ? "system" : next;
    ottla.stored("localStorage", "theme", root.dataset.theme);
  });

  const localTime = (date) => new Date(date - date.getTimezoneOffset() * 60000).toISOString();

  // Converts the times below `parent` to the browser's time zone.
  ottla.localize = (parent) => {
    for (const time of parent.querySelectorAll("time[data-style$=seconds]")) {
      const date = new Date(time.dateTime);
      const length = time.dataset.style === "seconds" ? 19 : 23;
      if (!isNaN(date)) time.textContent = localTime(date).slice(0, length).replace("T", " ");
    }
  };

  document.addEventListener("DOMContentLoaded", () => {
    ottla.localize(document);
    for (const input of document.querySelectorAll("[data-instant]")) {
      const date = new Date(Math.min(Number(input.dataset.instant), Date.UTC(9999, 0)));
      input.value = localTime(date).slice(0, 19);
      input.form.addEventListener("formdata", ({ formData }) => {
        if (formData.get(input.name)) formData.set(input.name, new Date(input.value).toISOString());
      });
    }
    const current = document.querySelector(".sidebar [aria-current]");
    if (current) current.parentElement.scrollLeft = current.offsetLeft - innerWidth / 3;
    const message = ottla.stored("sessionStorage", "toast");
    if (message) ottla.toast(message);
    ottla.stored("sessionStorage", "toast", null);
  });

  document.addEventListener("keydown", (event) => {
    const filter = document.querySelector("input[type=search]");
    const isTyping = event.target.closest?.("input, textarea, select, dialog");
    if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping || !filter) return;
    event.preventDefault();
    filter.focus();
    filter.select();
  });

  ottla.on("click", "[data-copy]", async (button) => {
    try {
      await navigator.clipboard.writeText(button.dataset.copy);
      ottla.toast("Copied.");
    } catch {
      // The clipboard is available only on localhost and with TLS.
      getSelection().selectAllChildren(button.previousElementSibling ?? button);
      ottla.toast("The text is selected. Copy it with the keyboard.", "info");
    }
  });

  const cursor = ottla.element("div", { id: "chart-cursor" });
  const tip = ottla.element("div", { id: "chart-tip", className: "card" });
  const hideTip = () => [cursor, tip].forEach((element) => element.remove());
  document.addEventListener("scroll", hideTip, { passive: true });
  document.addEventListener("pointermove", (event) => {
    const chart = event.target.closest?.(".chart");
    const points = JSON.parse(chart?.dataset.points ?? "[]");
    if (!points.length || event.target.closest("figcaption")) return hideTip();
    const plot = chart.querySelector(".plot").getBoundingClientRect();
    const distance = (point) => Math.abs(plot.left + point[1] * plot.width - event.clientX);
    const [at, position, values] = points.reduce((a, b) => (distance(b) < distance(a) ? b : a));
    const legend = chart.querySelector(".legend").cloneNode(true);
    legend.querySelectorAll("b").forEach((value, index) => (value.textContent = values[index]));
    tip.replaceChildren(localTime(new Date(at)).slice(11, 19), legend);
    document.body.append(cursor, tip);
    const x = plot.left + position * plot.width;
    const left = position > 0.5 ? x - tip.offsetWidth - 10 : x + 10;
    Object.assign(cursor.style, { left: `${x}px`, top: `${plot.top}px`, height: `${plot.height}px` });
    Object.assign(tip.style, { left: `${Math.max(left, 4)}px`, top: `${plot.top}px` });
  });
}
