// The view of records: the query form, paging, the live tail and the export.

import { download } from "./api.js";
import { h } from "./dom.js";
import { bytes, dateTime, hexDump, hexPairs, indentedJson, payloadBytes, payloadText, plural } from "./format.js";
import { findLinked, naming, queryFrom, recordLink } from "./links.js";
import { coverage, follow, isFromEnd, listQuery, load, recordId, searched, searchOn, selects } from "./paging.js";
import { address, badge, card, commands, copyButton, heading, muted, notice } from "./widgets.js";

const PREVIEW_CHARACTERS = 200;
const PREVIEW_BRANCHES = 3;
const DESERIALIZERS = [["", "Automatic"], ["bytes", "Raw bytes"], ["short"], ["int"], ["long"], ["float"], ["double"]];
const INCOMPLETE = {
  limit: "The topic has more records than one export holds.",
  time: "The scan reached its time limit.",
  bytes: "The scan reached its size limit.",
  error: "Some records could not be read or deserialized.",
};

async function save(page, query, name) {
  page.set("exported", { tone: "neutral", title: "Exporting…" });
  const { error, href, headers } = await download(address("/api/export", { ...query, allow_partial: true }));
  if (error) return page.set("exported", { tone: "critical", title: "The export failed", text: error });
  const [stopped, records] = [headers.get("Weir-Stopped"), plural(Number(headers.get("Weir-Records")), "record")];
  const why = stopped === "limit" && query.limit ? null : INCOMPLETE[stopped];
  h("a", { href, download: `${name}${why ? ".partial" : ""}.jsonl` }).click();
  page.set("exported", why ? { tone: "warning", title: `The export is incomplete, and has only ${records}`, text: `${why} weir consume exports them all.` }
    : { tone: "neutral", title: `Exported ${records}` });
}

function submit(page, event) {
  event.preventDefault();
  const query = Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, value.trim()]).filter(([, value]) => value));
  if (query.time) query.time = new Date(query.time).getTime();
  if (query.offset) query.offset = query.offset.replace(/[,\s]/g, "");
  page.open(address("#/records", query));
}

function form(page, topics) {
  const chosen = { ...page.query, ...page.state.form };
  const field = (label, control, classes = "") => h("label", { class: `field ${classes}` }, h("span", {}, label), control);
  const select = (name, options) =>
    h("select", { name, onchange: (event) => page.set("form", { ...page.state.form, [name]: event.target.value }) },
      options.map(([value, label]) => h("option", { id: `${name}-${value}`, value, selected: String(value) === chosen[name] }, label ?? value)));
  const topic = topics.find(({ name }) => name === chosen.topic);
  const partitions = Array.from({ length: topic?.partition_count ?? 0 }, (_, index) => [index]);
  const localTime = dateTime(Number(page.query.time ?? page.openedAt - 600000)).slice(0, 19).replace(" ", "T");
  return h("form", { onsubmit: (event) => submit(page, event) },
    field("Topic", select("topic", [["", "Choose a topic"], ...topics.map(({ name }) => [name])])),
    field("Partition", select("partition", [["", "All"], ...partitions])),
    field("From", select("from", [["end", "The end"], ["start", "The start"], ["offset", "An offset"], ["time", "A time"]])),
    h("label", { class: "field", id: `from-${chosen.from}-field`, hidden: !["offset", "time"].includes(chosen.from) },
      chosen.from === "offset" && [h("span", {}, "Offset"), h("input", { name: "offset", required: true, inputmode: "numeric", value: chosen.offset })],
      chosen.from === "time" && [h("span", {}, "Local time"), h("input", { name: "time", required: true, type: "datetime-local", step: 1, value: localTime })]),
    field("Transactions", select("isolation", [["", "Committed"], ["read_uncommitted", "All records"]])),
    field("Key type", select("key_deserializer", DESERIALIZERS)),
    field("Value type", select("value_deserializer", DESERIALIZERS)),
    field("Filter by field", h("input", { name: "filter", type: "search", placeholder: "value.total >= 100 and key = 42", value: chosen.filter }), "grow filter"),
    field("Search", h("input", { name: "search", type: "search", placeholder: "Text in key, value or headers", value: chosen.search }), "grow"),
    h("button", { class: "primary" }, "Show"));
}

/** The first few union branches of a deserialized key or value, without their namespaces. */
function branchNames({ branches }) {
  if (!branches || branches.truncated) return null;
  const names = new Set(Object.values(JSON.parse(branches.text)).map((name) => name.split(".").at(-1)));
  return muted([...names].slice(0, PREVIEW_BRANCHES).join(", "), " ");
}

function preview(payload, format, absent) {
  if (!payload?.bytes) return badge("neutral absent", payload ? "empty" : absent);
  if (format === "json" && payload.decoded) return [branchNames(payload.decoded), payload.decoded.text.slice(0, PREVIEW_CHARACTERS)];
  if (format === "json" && payload.error) return [badge("warning", "raw"), " ", preview({ ...payload, error: null }, format)];
  if (format === "hex" || (format === "json" && payload.text == null)) return hexPairs(payloadBytes(payload).subarray(0, 48));
  return payloadText(payload).slice(0, PREVIEW_CHARACTERS);
}

function payloadBlock(label, payload, format) {
  if (!payload) return h("p", { class: "muted" }, label, " ", badge("neutral absent", "null"));
  if (format === "json" && payload.decoded) {
    const { format: type, schema_id: id } = payload.decoded;
    return payloadBlock([label, ` · ${type}`, id != null && ` · schema ${id}`], { ...payload.decoded, bytes: payload.bytes }, format);
  }
  const isHex = format === "hex" || (format === "json" && payload.text == null);
  const text = isHex ? hexDump(payloadBytes(payload)) : payloadText(payload);
  return [
    h("p", { class: "muted" }, label, ` · ${bytes(payload.bytes)}`, payload.text == null && " · binary",
      payload.truncated && ` · truncated to the first ${bytes(payloadBytes(payload).length)}`),
    payload.doubt && h("p", { class: "muted" }, "Read as an integer, because no schema applies: ", payload.doubt),
    payload.error && h("p", { class: "reason" }, "Not deserialized: ", payload.error),
    h("pre", { class: isHex && "hex" }, (format === "json" && !isHex && indentedJson(text)) || text),
    payload.branches && payloadBlock("Union branches", payload.branches, format),
  ];
}

function recordRow(page, record, isLinked = false) {
  const { format = "json" } = page.state;
  const [id, link] = [recordId(record), recordLink(page, record)];
  const opened = isLinked ? { [id]: true } : page.state.opened ?? {};
  const toggle = (event) => {
    if (event.target.closest("a")) return;
    event.preventDefault();
    if (isLinked) return;
    // The address bar names the open record, so it can be shared too.
    history.replaceState({ ...history.state, hasList: true }, "", address("#/records", { ...listQuery(page), ...(!opened[id] && naming(page, record)) }));
    page.set("opened", { ...opened, [id]: !opened[id] });
  };
  const exportOne = () => save(page, { ...queryFrom(page, record), limit: 1 }, `${page.query.topic}-${record.partition}-${record.offset}`);
  return h("details", { class: "record", open: Boolean(opened[id]) },
    h("summary", { class: "mono", onclick: toggle },
      h("span", {}, h("a", { href: link, title: `Link to offset ${record.offset} of partition ${record.partition}` }, id)),
      muted(dateTime(record.timestamp_ms)),
      h("span", { class: "key" }, preview(record.key, format, "no key")),
      h("span", {}, preview(record.value, format, "tombstone"))),
    opened[id] && h("div", { class: "body" },
      h("p", { class: "muted" }, `Partition ${record.partition} · offset ${record.offset}`),
      payloadBlock("Key", record.key, format),
      payloadBlock("Value", record.value, format),
      record.headers.map((header) => payloadBlock(["Header ", header.key], header.value, format)),
      record.header_count > record.headers.length && muted(`${record.header_count - record.headers.length} more headers are in the export.`),
      h("div", { class: "tools" },
        copyButton(page, location.origin + location.pathname + link, "Copy link"),
        h("button", { class: "small", onclick: exportOne }, "Export this record"),
        h("a", { href: address("#/records", queryFrom(page, record)) }, "Show the partition from here"))));
}

const formatButtons = (page) =>
  h("div", { class: "tools formats" }, Object.entries({ json: "JSON", text: "Text", hex: "Hex" }).map(([name, label]) =>
    h("button", { class: "small", "aria-pressed": String(name === (page.state.format ?? "json")), onclick: () => page.set("format", name) }, label)));

function linkedRecord(page) {
  const { linked } = page.state;
  if (!linked) return card(null, null, h("p", { class: "empty" }, "Reading…"));
  if (linked.error) return notice("critical", "The linked record could not be read", h("p", {}, linked.error));
  if (linked.missing) return notice("warning", "The linked record is not in the topic", h("p", {}, linked.missing));
  return card("Linked record", formatButtons(page), h("div", { id: "linked" }, recordRow(page, linked.record, true)));
}

function emptyText(page) {
  const { list, live, result } = page.state;
  if (live) return "Waiting for records…";
  const isComplete = !list.remaining && !list.undecoded && !list.hasGaps && !result.errors.length;
  if (isComplete) return selects(page) ? "No record matches." : "There are no records.";
  if (list.undecoded) return "No match in the records that could be deserialized.";
  return selects(page) ? `Not in ${searched(page)}.` : "No record was read.";
}

function moreButton(page) {
  const { list, live, loading, searching } = page.state;
  // Older records would not adjoin a list that has lost its oldest ones.
  if (live || !list.remaining || (list.isTrimmed && isFromEnd(page))) return null;
  const label = selects(page) ? "Search the rest" : `Show ${isFromEnd(page) ? "older" : "newer"} records`;
  return h("div", { class: "more" },
    h("button", { id: "more", disabled: loading && !searching, onclick: () => searchOn(page) }, searching ? "Stop" : label));
}

function results(page) {
  const { list, loading, live } = page.state;
  if (!list) return loading && card(null, null, h("p", { class: "empty" }, "Reading…"));
  const { records } = list;
  const newestFirst = isFromEnd(page) || live;
  const reason = !list.undecoded && records.flatMap((record) => [record.value?.error, record.key?.error]).find(Boolean);
  const summary = [...coverage(page), reason && `Some records are shown as raw bytes: ${reason}.`].filter(Boolean).join(" ");
  return card([plural(records.length, "record"), muted(newestFirst ? " · newest first" : " · oldest first")], formatButtons(page),
    h("p", { class: "summary muted", role: "status", hidden: !summary }, summary),
    h("div", { class: "columns", hidden: !records.length }, ["Partition:offset", "Time", "Key", "Value"].map((title) => h("span", {}, title))),
    h("div", { id: "records" }, (newestFirst ? records.toReversed() : records).map((record) => recordRow(page, record))),
    !records.length && h("p", { class: "empty" }, emptyText(page)),
    moreButton(page));
}

/** Runs for each new sample, and loads what is still missing. A link shows only its record. */
export async function startRecords(page) {
  const { query, state } = page;
  if (!query.topic) return;
  if (!state.list && (!query.record || state.hasList)) load(page);
  if (query.record && (!state.linked || state.linked.error)) page.set("linked", await findLinked(page));
}

export function records(page, data) {
  const { result, error, live, exported } = page.state;
  const { topic } = page.query;
  const errors = [error, ...(result?.errors ?? [])].filter(Boolean);
  return [
    heading("Records", topic ?? "Read a topic without joining a group", result && [
      h("button", { id: "live", "aria-pressed": String(Boolean(live)), onclick: () => follow(page) }, live ? "Pause" : "Follow live"),
      h("button", { id: "export", onclick: () => save(page, listQuery(page), topic) }, "Export"),
    ]),
    h("div", { hidden: !exported }, exported && notice(exported.tone, exported.title, h("p", {}, exported.text))),
    topic && page.query.record && linkedRecord(page),
    card(null, null, form(page, data.topics)),
    h("div", { hidden: !errors.length }, notice("critical", "Records could not be read", errors.map((text) => h("p", {}, text)))),
    results(page),
    result && commands(page, result.commands, address("/api/records", listQuery(page))),
    result && page.query.filter && muted("The command does not apply the filter by field."),
  ];
}
