// The views of all topics and of one topic, and the settings of a topic or a broker.

import { chart, sparkline } from "./chart.js";
import { h } from "./dom.js";
import { atLeast, bounded, bytes, count, plural, rate, topicCount } from "./format.js";
import { groupTable } from "./groups.js";
import {
  address, badge, card, checkbox, filterBox, heading, joined, link, matchesFilter, muted, notice, numeric, table, tiles,
} from "./widgets.js";

const GROUPS_IN_A_ROW = 3;

function topicName(topic) {
  return [
    link("topic", topic.name),
    topic.internal && [" ", badge("neutral", "internal")],
    topic.offline_partitions > 0 && [" ", badge("critical", `${topic.offline_partitions} offline`)],
    topic.under_replicated_partitions > 0 && [" ", badge("warning", `${topic.under_replicated_partitions} under-replicated`)],
  ];
}

function topicGroups({ groups, has_all_groups: hasAll }) {
  const shown = groups.slice(0, GROUPS_IN_A_ROW).map((group) => [link("group", group.name), muted(`\u00a0${count(group.lag)}`)]);
  if (groups.length > GROUPS_IN_A_ROW) shown.push(muted(`and ${groups.length - GROUPS_IN_A_ROW} more`));
  return shown.length ? joined(shown) : muted(hasAll ? "none" : "unknown");
}

export function topics(page, data) {
  const listed = data.topics.filter((topic) => page.state.internal || !topic.internal);
  return [
    heading("Topics", atLeast(data.is_complete, topicCount(data.topics.length, data.topics.filter((topic) => topic.internal).length)),
      checkbox(page, "internal", "Internal topics"), filterBox(page, "Filter topics")),
    card(null, null, table(page, "topics", listed.filter((topic) => matchesFilter(page, topic.name)), "No topic matches.", [
      ["Topic", "name", topicName, (topic) => topic.name],
      numeric("Partitions", "partition_count", count, "wide"),
      numeric("Records", "records", count, "wide"),
      numeric("Size", "bytes", bytes, "wide"),
      numeric("In", "records_in_per_second", rate),
      ["Trend", "wide", (topic) => sparkline(topic.rate_trend)],
      ["Groups and their lag", "name", topicGroups, (topic) => topic.groups[0]?.lag],
    ])),
  ];
}

export const leaderColumn = ["Leader", "", (row) => row.leader ?? (row.isr ? badge("critical", "offline") : badge("neutral", "unknown")), (row) => row.leader];
export const replicaColumns = [
  ["Replicas", "wide", (row) => row.replicas.join(", ")],
  ["ISR", "", (row) => (row.isr?.length < row.replicas.length ? badge("warning", row.isr.join(", ") || "empty") : row.isr?.join(", ") ?? "–")],
];

export function settingsCard(page, data) {
  if (!data?.settings) return card("Settings", null, h("p", { class: "empty" }, data?.error ?? "Loading…"));
  const rows = data.settings.filter((setting) => page.state.defaults || setting.source !== "default");
  return card("Settings", checkbox(page, "defaults", "Show defaults"),
    table(page, "settings", rows, "All settings have their default values.", [
      ["Name", "name mono", (setting) => setting.name],
      ["Value", "name mono", (setting) => setting.value ?? muted("null")],
      ["Source", "", (setting) => badge(setting.source === "default" ? "neutral" : "first", setting.source)],
    ]));
}

export const topic = (page, data, settings) => [
  heading(data.name, `${plural(data.partition_count, "partition")} · replication factor ${data.replication_factor}`,
    h("a", { class: "button", href: address("#/records", { topic: data.name }) }, "Show records")),
  data.error && notice("critical", data.error),
  tiles(
    ["Records", bounded(data, "records", count), "between start and end"],
    ["Size", bounded(data, "bytes", bytes), "of one replica"],
    ["Produced", rate(data.records_in_per_second), "records"],
    ["Groups", atLeast(data.has_all_groups, count(data.groups.length)), "read this topic"]),
  chart(page, "Records per second", data.history, ["In", "records_in_per_second", rate]),
  card("Groups", null, groupTable(page, data.group_summaries, data.has_all_groups ? "No group reads this topic." : "The groups are unknown.")),
  card("Partitions", null, table(page, "partitions", data.partitions, "The topic has no partitions.", [
    ["Partition", "", (row) => h("a", { href: address("#/records", { topic: data.name, partition: row.partition }) }, row.partition),
      (row) => row.partition],
    leaderColumn,
    ...replicaColumns,
    numeric("Start offset", "start_offset", count, "wide"),
    numeric("End offset", "end_offset", count),
    numeric("In", "records_in_per_second", rate, "wide"),
    numeric("Size", "bytes", bytes, "wide"),
  ])),
  settingsCard(page, settings),
];
