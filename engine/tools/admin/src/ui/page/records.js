// The view of records: the query form, paging, the live tail and the export.

import { download, get } from "./api.js";
import { h } from "./dom.js";
import { bytes, dateTime, hexDump, hexPairs, indentedJson, payloadBytes, payloadText, plural } from "./format.js";
import { address, badge, card, commands, heading, muted, notice } from "./widgets.js";

const RECORDS_SHOWN_MAX = 500;
const PREVIEW_CHARACTERS = 200;
const PREVIEW_BRANCHES = 3;
const LIVE_PAUSE_MS = 1000;
const DESERIALIZERS = [["", "Automatic"], ["bytes", "Raw bytes"], ["short"], ["int"], ["long"], ["float"], ["double"]];
const STOPPED = {
  limit: "More records follow.",
  time: "The scan reached its time limit.",
  bytes: "The scan reached its size limit.",
  error: "Some records could not be read or deserialized.",
};

const isNewestFirst = (page) => (page.query.from ?? "end") === "end";
const recordId = (record) => `${record.partition}:${record.offset}`;

/** Loads the first page, or with `cursor` the records after the previous response. */
async function load(page, cursor) {
  const { state } = page;
  if (state.loading) return;
  page.set("loading", true);
  const result = await get(address("/api/records", { ...page.query, cursor }));
  state.error = result.error;
  if (!result.error) {
    const earlier = cursor == null ? [] : state.records;
    state.records = [...earlier, ...result.records].slice(-RECORDS_SHOWN_MAX);
    state.scanned = (cursor == null ? 0 : state.scanned) + result.scanned_records;
    state[cursor == null ? "hasOlder" : "hasGaps"] ||= result.skipped;
    state.result = result;
  }
  page.set("loading", false);
}

async function follow(page) {
  const run = (page.state.live = page.state.live ? null : Symbol("live"));
  page.draw();
  while (run && page.state.live === run && page.isCurrent()) {
    if (!document.hidden) await load(page, page.state.result?.cursor);
    await new Promise((resolve) => setTimeout(resolve, LIVE_PAUSE_MS));
  }
}

async function save(page, query, fileName) {
  page.set("exported", "Exporting…");
  const { error, href, headers } = await download(address("/api/export", query));
  const [stopped, records] = [headers?.get("Weir-Stopped"), Number(headers?.get("Weir-Records"))];
  if (href) h("a", { href, download: fileName }).click();
  const incomplete = stopped === "limit" ? "The topic has more; weir consume exports them all." : STOPPED[stopped] ?? "";
  page.set("exported", error ?? `Exported ${plural(records, "record")}. ${query.limit ? "" : incomplete}`);
}

function submit(page, event) {
  event.preventDefault();
  const query = Object.fromEntries([...new FormData(event.target)].filter(([, value]) => value));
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

function preview(payload, format) {
  if (!payload) return muted("null");
  if (format === "json" && payload.decoded) return [branchNames(payload.decoded), payload.decoded.text.slice(0, PREVIEW_CHARACTERS)];
  if (format === "json" && payload.error) return [badge("warning", "raw"), " ", preview({ ...payload, error: null }, format)];
  if (format === "hex" || (format === "json" && payload.text == null)) return hexPairs(payloadBytes(payload).subarray(0, 48));
  return payloadText(payload).slice(0, PREVIEW_CHARACTERS);
}

function payloadBlock(label, payload, format) {
  if (!payload) return h("p", { class: "muted" }, label, " · null");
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

function recordRow(page, record) {
  const { format = "json", opened = {} } = page.state;
  const [id, { topic, isolation }] = [recordId(record), page.query];
  const toggle = (event) => {
    event.preventDefault();
    page.set("opened", { ...opened, [id]: !opened[id] });
  };
  const only = { topic, isolation, partition: record.partition, from: "offset", offset: record.offset, limit: 1 };
  const fileName = `${topic}-${record.partition}-${record.offset}.jsonl`;
  return h("details", { class: "record", open: Boolean(opened[id]) },
    h("summary", { class: "mono", onclick: toggle },
      h("span", { title: `Partition ${record.partition}, offset ${record.offset}` }, muted(`${record.partition}:`), record.offset),
      muted(dateTime(record.timestamp_ms)),
      h("span", { class: "key" }, preview(record.key, format)),
      h("span", {}, preview(record.value, format))),
    opened[id] && h("div", { class: "body" },
      h("p", { class: "muted" }, `Partition ${record.partition} · offset ${record.offset}`),
      payloadBlock("Key", record.key, format),
      payloadBlock("Value", record.value, format),
      record.headers.map((header) => payloadBlock(["Header ", header.key], header.value, format)),
      record.header_count > record.headers.length && muted(`${record.header_count - record.headers.length} more headers are in the export.`),
      h("div", {}, h("button", { class: "small", onclick: () => save(page, only, fileName) }, "Export this record"))));
}

function results(page) {
  const { result, records = [], loading, live, scanned, exported, format = "json" } = page.state;
  if (!result) return loading && card(null, null, h("p", { class: "empty" }, "Reading…"));
  const newestFirst = isNewestFirst(page) || live;
  const tools = h("div", { class: "tools" },
    ["json", "text", "hex"].map((name) =>
      h("button", { class: "small", "aria-pressed": String(name === format), onclick: () => page.set("format", name) },
        { json: "JSON", text: "Text", hex: "Hex" }[name])));
  const selects = page.query.search || page.query.filter;
  const reason = records.flatMap((record) => [record.value?.error, record.key?.error]).find(Boolean);
  const summary = [
    selects && `Searched ${plural(scanned, "record")}.`,
    result.undecoded ? `${plural(result.undecoded.records, "record")} could not be deserialized for the search: ${result.undecoded.reason}.`
      : reason && `Some records are shown as raw bytes: ${reason}.`,
    selects && page.state.hasOlder && "To search older records, read from the start or from a time.",
    page.state.hasGaps && "Records arrived faster than the page shows them, so some are left out.",
    STOPPED[result.stopped],
    exported,
  ].filter(Boolean).join(" ");
  return card([plural(records.length, "record"), muted(newestFirst ? " · newest first" : " · oldest first")], tools,
    h("p", { class: "summary muted", role: "status", hidden: !summary }, summary),
    h("div", { class: "columns", hidden: !records.length }, ["Partition:offset", "Time", "Key", "Value"].map((title) => h("span", {}, title))),
    h("div", { id: "records" }, (newestFirst ? records.toReversed() : records).map((record) => recordRow(page, record))),
    !records.length && h("p", { class: "empty" }, live ? "Waiting for records…" : "No record matches."),
    !live && result.stopped !== "end" &&
      h("div", { class: "more" }, h("button", { disabled: loading, onclick: () => load(page, result.cursor) }, "Continue")));
}

/** Runs whenever the cluster becomes reachable. */
export function startRecords(page) {
  if (page.query.topic && !page.state.result) load(page);
}

export function records(page, data) {
  const { result, error, live } = page.state;
  const { topic } = page.query;
  const errors = [error, ...(result?.errors ?? [])].filter(Boolean);
  return [
    heading("Records", topic ?? "Read a topic without joining a group", result && [
      h("button", { id: "live", "aria-pressed": String(Boolean(live)), onclick: () => follow(page) }, live ? "Pause" : "Follow live"),
      h("button", { id: "export", onclick: () => save(page, page.query, `${topic}.jsonl`) }, "Export"),
    ]),
    card(null, null, form(page, data.topics)),
    h("div", { hidden: !errors.length }, notice("critical", "Records could not be read", errors.map((text) => h("p", {}, text)))),
    results(page),
    result && commands(page, result.commands, address("/api/records", page.query)),
    result && page.query.filter && muted("The command does not apply the filter by field."),
  ];
}
