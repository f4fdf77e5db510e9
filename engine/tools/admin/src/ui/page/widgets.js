// The parts that views share: links, cards, tiles, tables and the list of commands.

import { download } from "./api.js";
import { h } from "./dom.js";
import { bounded, count } from "./format.js";

const ROWS_AT_ONCE = 100;

/** A path with the parameters that have a value. */
export function address(path, parameters = {}) {
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value != null));
  return query.size ? `${path}?${query}` : path;
}

export const link = (view, name) => h("a", { href: address(`#/${view}`, { name }) }, name || "(empty name)");
export const badge = (tone, text) => h("span", { class: `badge ${tone}` }, text);
export const muted = (...text) => h("span", { class: "muted" }, text);
export const joined = (items) => items.flatMap((item, index) => (index ? [", ", item] : [item]));

export const heading = (title, subtitle, ...tools) =>
  h("div", { class: "heading" }, h("div", {}, h("h1", {}, title), subtitle && h("p", { class: "muted" }, subtitle)), tools);

export const notice = (tone, title, ...body) => h("div", { class: `notice ${tone}` }, h("strong", {}, title), body);

export const card = (title, aside, ...body) =>
  h("section", { class: "card" }, title && h("div", { class: "title" }, h("h2", {}, title), aside), body);

/** Each item is [label, value, note, tone]. */
export const tiles = (...items) =>
  h("div", { class: "tiles" }, items.map(([label, value, note, tone]) =>
    h("div", { class: "tile" }, h("span", {}, label), h("b", { class: tone }, value === "–" ? "Unknown" : value), note && h("span", {}, note))));

export const meter = (share, tone) =>
  h("svg", { class: `meter ${tone}`, "aria-hidden": "true" }, h("rect", { width: `${100 * share || 0}%`, height: "100%" }));

export const checkbox = (page, name, label) =>
  h("label", { class: "check" },
    h("input", { type: "checkbox", checked: Boolean(page.state[name]), onchange: (event) => page.remember(name, event.target.checked) }),
    label);

export const filterBox = (page, label) =>
  h("input", { type: "search", placeholder: label, "aria-label": label, value: page.state.filter, oninput: (event) => page.remember("filter", event.target.value) });

export const matchesFilter = (page, name) => name.toLowerCase().includes((page.state.filter ?? "").trim().toLowerCase());

function sorted(rows, key, descending) {
  const compare = (a, b) => (typeof a === "string" ? a.localeCompare(b, "en", { numeric: true }) : (a ?? -1) - (b ?? -1));
  return rows.toSorted((a, b) => compare(key(a), key(b)) * (descending ? -1 : 1));
}

/**
 * A table whose order and length the page remembers under `id`. A column is [title, classes, cell,
 * sort key]. The class `wide` hides a column on a narrow screen, until the user shows all columns.
 */
export function table(page, id, rows, emptyText, columns) {
  if (!rows) return h("p", { class: "empty" }, "Unknown");
  if (!rows.length) return h("p", { class: "empty" }, emptyText);
  const { by, descending, shown = ROWS_AT_ONCE } = page.state[id] ?? {};
  const head = columns.map(([title, classes, , key], index) => {
    const next = { by: index, shown, descending: by === index ? !descending : classes.includes("number") };
    return h("th", { class: classes, "aria-sort": by === index && (descending ? "descending" : "ascending") },
      key ? h("button", { onclick: () => page.remember(id, next) }, title) : title);
  });
  const body = (by == null ? rows : sorted(rows, columns[by][3], descending)).slice(0, shown)
    .map((row) => h("tr", {}, columns.map(([, classes, cell]) => h("td", { class: classes }, cell(row)))));
  const showMore = () => page.remember(id, { by, descending, shown: shown * 2 });
  return [
    h("div", { class: page.state.allColumns ? "scroll all" : "scroll" }, h("table", { id }, h("thead", {}, h("tr", {}, head)), h("tbody", {}, body))),
    columns.some(([, classes]) => classes.includes("wide")) && h("div", { class: "more narrow" }, checkbox(page, "allColumns", "Show all columns")),
    rows.length > shown &&
      h("div", { class: "more" }, h("button", { onclick: showMore }, `Show more (${count(shown)} of ${count(rows.length)})`)),
  ];
}

/** A sortable column of one numeric field. */
export const numeric = (title, field, format, classes = "") =>
  [title, `number ${classes}`, (row) => bounded(row, field, format), (row) => Number(row[field] ?? row[`${field}_at_least`] ?? -1)];

export const copyButton = (page, text, label) =>
  navigator.clipboard && h("button", { class: "small", onclick: () => navigator.clipboard.writeText(text).then(() => page.set("copied", text)) },
    page.state.copied === text ? "Copied" : label);

/** The commands that show the same data, and the link to it as JSON. */
export function commands(page, lines, json) {
  // A navigation cannot send the session key.
  const onclick = async (event) => {
    event.preventDefault();
    location.assign((await download(json)).href ?? json);
  };
  return h("div", { class: "commands" },
    h("p", {}, "The same from the command line, or ", h("a", { href: json, onclick }, "as JSON"), ":"),
    lines.map((line) => h("div", { class: "command" }, h("code", {}, line), copyButton(page, line, "Copy"))));
}
