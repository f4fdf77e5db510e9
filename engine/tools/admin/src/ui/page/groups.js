// The views of all groups and of one group.

import { chart, sparkline } from "./chart.js";
import { h } from "./dom.js";
import { bounded, count, duration, plural, rate } from "./format.js";
import {
  address, badge, card, filterBox, heading, joined, link, matchesFilter, meter, muted, notice, numeric, table, tiles,
} from "./widgets.js";

const PROGRESS = {
  current: ["ok", "Up to date"],
  keeping_up: ["ok", "Keeping up"],
  behind: ["warning", "Behind"],
  stalled: ["critical", "Stalled"],
  unknown: ["neutral", "Unknown"],
};

export const groupTable = (page, groups, emptyText) =>
  table(page, "groups", groups, emptyText, [
    ["Group", "name", (group) => [link("group", group.name), h("p", { class: "muted" }, group.explanation)], (group) => group.name],
    ["Status", "wide", (group) => badge(...PROGRESS[group.progress]), (group) => group.progress],
    numeric("Members", "member_count", count, "wide"),
    numeric("Lag", "lag", count),
    ["Lag trend", "wide", (group) => sparkline(group.lag_trend)],
  ]);

export const groups = (page, data) => [
  heading("Groups", plural(data.groups.length, "group") + (data.is_complete === false ? ", without those of unavailable coordinators" : ""), filterBox(page, "Filter groups")),
  card(null, null, groupTable(page, data.groups.filter((group) => matchesFilter(page, group.name)), "No group matches.")),
];

function partitionTable(page, data) {
  const most = data.partitions.reduce((lag, row) => Math.max(lag, row.lag ?? 0), 1);
  const name = (row) => `${row.topic}-${row.partition}`;
  const next = (row) => address("#/records",
    { topic: row.topic, partition: row.partition, from: "offset", offset: row.committed_offset });
  const consumers = (row) => {
    if (row.consumers == null) return "–";
    return row.consumers.length ? joined(row.consumers) : badge("warning", "none");
  };
  const lag = (row) => {
    if (row.uncommitted_records > 0) return badge("neutral", `${count(row.uncommitted_records)} uncommitted`);
    return h("div", { class: "lag" }, meter(row.lag / most, "first"), h("span", {}, count(row.lag)));
  };
  return table(page, "partitions", data.partitions, "The group has no offsets and no assignments.", [
    ["Partition", "name", (row) => [link("topic", row.topic), `-${row.partition}`], name],
    ["Consumer", "", consumers],
    ["Committed offset", "number wide", (row) =>
      (row.committed_offset == null ? "–" : h("a", { href: next(row), title: "Show the next records" }, count(row.committed_offset)))],
    numeric("End offset", "end_offset", count, "wide"),
    numeric("Behind", "lag_seconds", duration, "wide"),
    ["Lag", "number", lag, (row) => row.lag],
  ]);
}

const assignment = (member) =>
  joined(Object.entries(member.assignment ?? {}).map(([topic, partitions]) => [link("topic", topic), ` (${partitions.join(", ")})`]));

export const group = (page, data) => [
  heading(data.name, [data.type, " group · ", data.state || "state unknown", " · coordinator ", data.coordinator ?? "unknown"]),
  notice(PROGRESS[data.progress][0], data.explanation, data.error && h("p", {}, data.error)),
  tiles(
    ["Lag", bounded(data, "lag", count), "records"],
    ["Behind", duration(data.lag_seconds), "oldest unread record"],
    ["Produced", rate(data.records_in_per_second), "records"],
    ["Consumed", rate(data.records_out_per_second), "records, by commits"]),
  h("div", { class: "pair" },
    chart(page, "Lag", data.history, ["Records", "lag", count]),
    chart(page, "Throughput", data.history, ["In", "records_in_per_second", rate], ["Out", "records_out_per_second", rate])),
  card("Partitions", null, partitionTable(page, data)),
  card("Members", null, table(page, "members", data.members, "The group has no members.", [
    ["Client", "name", (member) => [member.client_id, member.instance_id && muted(` (${member.instance_id})`)], (member) => member.client_id],
    ["Host", "wide", (member) => member.host, (member) => member.host],
    ["Member id", "name mono wide", (member) => member.member_id],
    ["Assignment", "name", assignment],
  ])),
];
