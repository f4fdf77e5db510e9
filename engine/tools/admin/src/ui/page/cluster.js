// The overview of the cluster, and the view of one broker.

import { chart } from "./chart.js";
import { h } from "./dom.js";
import { atLeast, bounded, bytes, count, plural, rate, topicCount } from "./format.js";
import { groupTable } from "./groups.js";
import { leaderColumn, replicaColumns, settingsCard } from "./topics.js";
import { address, badge, card, heading, link, meter, muted, notice, numeric, table, tiles } from "./widgets.js";

const TITLES = { ok: "The cluster is healthy", warning: "The cluster needs attention", critical: "The cluster is not healthy" };

const brokerState = (broker) => badge({ up: "ok", unknown: "neutral" }[broker.state] ?? "critical", broker.state);

function diskSpace(directory) {
  if (!directory.online) return badge("critical", "offline");
  if (!directory.total_bytes) return "–";
  return [
    meter(1 - directory.free_bytes / directory.total_bytes, directory.low_on_space ? "warning" : "first"),
    `${bytes(directory.free_bytes)} free`,
  ];
}

const brokerTable = (page, data) =>
  table(page, "brokers", data.brokers, "The cluster reports no brokers.", [
    ["Broker", "name", (broker) => [
      h("a", { href: address("#/broker", { id: broker.id }) }, `Broker ${broker.id}`), " ",
      muted(broker.address, broker.rack && ` · rack ${broker.rack}`),
    ], (broker) => broker.id],
    ["State", "", brokerState],
    numeric("Leaders", "leaders", count, "wide"),
    numeric("Replicas", "replicas", count, "wide"),
    numeric("Data", "bytes", bytes, "wide"),
    ["Disks", "number", (broker) => broker.directories?.map((directory) => h("div", {}, diskSpace(directory))) ?? "–"],
  ]);

export function cluster(page, data) {
  const up = data.brokers.filter((broker) => broker.state === "up").length;
  const { partitions, controller } = data;
  const isCurrent = data.status.state === "connected";
  const voters = controller.voters?.length ? `of ${plural(controller.voters.length, "voter")}` : "no quorum reported";
  const groupStates = `${count(data.groups_behind)} behind${data.groups_unknown ? `, ${count(data.groups_unknown)} unknown` : ""}`;
  return [
    heading("Cluster", data.cluster_id),
    isCurrent && notice(data.health, TITLES[data.health],
      data.problems.length > 0 && h("ul", {}, data.problems.map((problem) => h("li", {}, problem.text)))),
    tiles(
      isCurrent ? ["Brokers", `${up} of ${data.brokers.length}`, "are up", up < data.brokers.length && "critical"] : ["Brokers", "Unknown"],
      isCurrent ? ["Controller", controller.id == null ? "–" : `Node ${controller.id}`, voters] : ["Controller", "Unknown"],
      ["Partitions", atLeast(data.has_all_topics, count(partitions.total)), `in ${topicCount(data.topic_count, data.internal_topic_count)}`],
      ["Groups", atLeast(data.has_all_groups, count(data.group_count)), isCurrent ? groupStates : "progress unknown"],
      ["Offline", count(partitions.offline), "partitions", partitions.offline > 0 && "critical"],
      ["Under-replicated", count(partitions.under_replicated), `${count(partitions.under_min_isr)} under min ISR`,
        partitions.under_replicated > 0 && "warning"]),
    h("div", { class: "pair" },
      chart(page, "Records per second", data.history, ["In", "records_in_per_second", rate], ["Out", "records_out_per_second", rate]),
      chart(page, "Lag of all groups", data.history, ["Records", "lag", count])),
    card("Groups with the most lag", h("a", { href: "#/groups" }, "All groups"), groupTable(page, data.groups, data.has_all_groups && !data.is_stale ? "The cluster has no groups." : "The groups are unknown.")),
    card("Brokers", null, brokerTable(page, data)),
    data.unhealthy_partitions?.length > 0 && card("Offline and under-replicated partitions", null,
      table(page, "partitions", data.unhealthy_partitions, "", [
        ["Partition", "name", (row) => [link("topic", row.topic), `-${row.partition}`]],
        leaderColumn,
        ...replicaColumns,
      ])),
  ];
}

export const broker = (page, data, settings) => [
  heading(`Broker ${data.id}`, [data.address, data.rack && ` · rack ${data.rack}`], brokerState(data)),
  data.error && notice("critical", data.error),
  tiles(["Leaders", count(data.leaders), "partitions"], ["Replicas", count(data.replicas), "partitions"], ["Data", bounded(data, "bytes", bytes), "on all disks"]),
  card("Log directories", null, table(page, "directories", data.directories, "The broker reports no log directories.", [
    ["Path", "name mono", (directory) => directory.path],
    numeric("Data", "bytes", bytes),
    numeric("Disk size", "total_bytes", bytes, "wide"),
    ["Space", "number", diskSpace],
  ])),
  settingsCard(page, settings),
];
