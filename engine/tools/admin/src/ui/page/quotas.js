// The view of the quotas, and of the clients that the brokers measure against them.

import { h } from "./dom.js";
import { bytes, count, duration } from "./format.js";
import { badge, card, filterBox, heading, joined, matchesFilter, meter, muted, notice, numeric, table } from "./widgets.js";

const PARTS = [["user", "user"], ["client_id", "client id"], ["ip", "IP"]];
const UNITS = new Map([
  ["producer_byte_rate", (value) => `${bytes(value)}/s`],
  ["consumer_byte_rate", (value) => `${bytes(value)}/s`],
  ["request_percentage", (value) => `${value}% of a thread`],
  ["controller_mutation_rate", (value) => `${value} partitions/s`],
  ["connection_creation_rate", (value) => `${value} connections/s`],
]);

const seconds = (value) => (value > 0 && value < 10 ? `${value.toFixed(2)} s` : duration(value));
const searchText = (row) => [row.user, row.client_id, row.ip, row.quota].filter(Boolean).join(" ");
const brokerName = (row) => (row.broker == null ? row.metrics_address : `Broker ${row.broker}`);

/** A default is a badge, so that no name can pass for it. */
function entity(row) {
  const parts = PARTS.filter(([field]) => row[field] != null || row[`default_${field}`]);
  if (!parts.length) return muted("no client id");
  return joined(parts.map(([field, label]) => [muted(label), " ", row[field] ?? badge("neutral", "default")]));
}

const entityColumn = ["Entity", "name", entity, searchText];
const quotaColumn = ["Quota", "name", (row) => h("code", {}, row.quota), (row) => row.quota];

const usage = ({ usage_ratio: ratio }) =>
  ratio == null ? "–" : h("span", { class: "lag" },
    meter(Math.min(ratio, 1), ratio >= 1 ? "warning" : "first"), h("span", {}, `${count(100 * ratio)}%`));

function quotaCard(page, data, matching) {
  if (data.quotas_error) {
    const title = data.is_denied ? "The ACLs deny access to the quotas" : "The quotas are unknown";
    return notice("warning", title, h("p", {}, data.quotas_error));
  }
  let emptyText = "Loading the quotas…";
  if (data.quotas) emptyText = data.quotas.length ? "No quota matches." : "The cluster has no quotas. Set one with weir quota set.";
  return card("Configured quotas", muted("For each quota, the first entity that matches a client applies."),
    table(page, "quotas", matching(data.quotas ?? []), emptyText, [
      entityColumn,
      quotaColumn,
      ["Limit per broker", "number", (row) => (UNITS.get(row.quota) ?? String)(row.value), (row) => row.value],
    ]));
}

function clientCard(page, data, matching) {
  if (!data.brokers.length) {
    return notice("neutral", "Throttle times need the brokers' metrics", h("p", {},
      "Set ", h("code", {}, "weir.metrics.listen"), " on each broker, and start ", h("code", {}, "weir ui"), " with ",
      h("code", {}, "--metrics-address HOST:PORT[,...]"), ". Apache Kafka brokers do not export these metrics."));
  }
  const emptyText = data.clients.length ? "No client matches." : "No broker reports a client with a quota.";
  return [
    card("Usage and throttle time", muted("Each broker reports its 100 most throttled entities."),
      table(page, "clients", matching(data.clients), emptyText, [
        entityColumn,
        quotaColumn,
        ["Broker", "", brokerName, brokerName],
        ["Usage", "number", usage, (row) => row.usage_ratio],
        numeric("Since last sample", "recent_throttle_seconds", seconds, "wide"),
        numeric("Throttle time", "throttle_seconds", seconds),
      ])),
    card("Brokers", null, table(page, "metrics", data.brokers, "", [
      ["Broker", "name", (row) => [brokerName(row), " ", row.broker != null && muted(row.metrics_address)], brokerName],
      ["Metrics", "name", (row) => (row.error ? [badge("critical", "unavailable"), " ", row.error] : row.throttle_seconds != null && badge("ok", "ok"))],
      numeric("Throttle time", "throttle_seconds", seconds),
    ])),
  ];
}

export function quotas(page, data) {
  const matching = (rows) => rows.filter((row) => matchesFilter(page, searchText(row)));
  return [
    heading("Quotas", "Each broker enforces a quota separately.", filterBox(page, "Filter quotas")),
    quotaCard(page, data, matching),
    clientCard(page, data, matching),
  ];
}
