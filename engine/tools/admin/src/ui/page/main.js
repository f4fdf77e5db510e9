// Chooses the view from the address, polls its data, and reports the state of the connection.

import { acls } from "./acls.js";
import { get, SERVER_DOWN } from "./api.js";
import { broker, cluster } from "./cluster.js";
import { h, printable, update } from "./dom.js";
import { clock } from "./format.js";
import { group, groups } from "./groups.js";
import { quotas } from "./quotas.js";
import { records, startRecords } from "./records.js";
import { redeemCode, signInForm } from "./session.js";
import { topic, topics } from "./topics.js";
import { address, commands, notice } from "./widgets.js";

const POLL_MS = 2000;
/** The page withdraws its data when weir ui has not responded to this number of polls. */
const MISSED_POLLS_MAX = 3;
const TABS = [["Cluster", "#/"], ["Topics", "#/topics"], ["Groups", "#/groups"], ["Records", "#/records"], ["ACLs", "#/acls"], ["Quotas", "#/quotas"]];
const ROUTES = new Map([
  ["", { tab: "Cluster", view: cluster, api: () => "/api/cluster" }],
  ["broker", { tab: "Cluster", view: broker, api: ({ id }) => address("/api/broker", { id }), settings: ({ id }) => ({ broker: id }) }],
  ["topics", { tab: "Topics", view: topics, api: () => "/api/topics" }],
  ["topic", { tab: "Topics", view: topic, api: ({ name }) => address("/api/topic", { name }), settings: ({ name }) => ({ topic: name }) }],
  ["groups", { tab: "Groups", view: groups, api: () => "/api/groups" }],
  ["group", { tab: "Groups", view: group, api: ({ name }) => address("/api/group", { name }) }],
  ["records", { tab: "Records", view: records, api: () => "/api/topics", start: startRecords }],
  ["acls", { tab: "ACLs", view: acls, api: () => "/api/acls", pollMs: 10000 }],
  ["quotas", { tab: "Quotas", view: quotas, api: () => "/api/quotas" }],
]);

const element = (id) => document.getElementById(id);
let current = null;

/** One visit of an address. It holds the data and what the user has chosen, until the next visit. */
class Page {
  state = { ...history.state };
  openedAt = Date.now();
  respondedAt = Date.now();

  constructor(hash) {
    const [, path, query] = hash.match(/^#?\/?([^?]*)\??(.*)$/s);
    this.route = ROUTES.get(path) ?? ROUTES.get("");
    this.query = Object.fromEntries(new URLSearchParams(query));
  }

  isCurrent() {
    return this === current;
  }

  reload() {
    visit();
  }

  open(hash) {
    if (hash === location.hash) visit();
    else location.hash = hash;
  }

  set(name, value) {
    this.state[name] = value;
    this.draw();
  }

  /** Sets a choice of the user that returns with the Back button. */
  remember(name, value) {
    this.set(name, value);
    history.replaceState({ ...history.state, [name]: value }, "");
  }

  /** Whether the data of the last response can no longer be trusted. */
  isSilent() {
    return this.isServerDown || Date.now() - this.respondedAt > (MISSED_POLLS_MAX + 1) * (this.route.pollMs ?? POLL_MS);
  }

  async poll() {
    while (this.isCurrent()) {
      if (!document.hidden || !this.data) {
        const data = await get(this.route.api(this.query));
        this.isServerDown = data.error === SERVER_DOWN;
        if (!this.isServerDown) [this.data, this.respondedAt] = [data, Date.now()];
        this.draw();
        this.loadDetails();
      }
      const isWaiting = this.data?.status?.state === "connecting";
      await new Promise((resolve) => {
        this.wake = resolve;
        setTimeout(resolve, isWaiting ? POLL_MS / 10 : this.route.pollMs ?? POLL_MS);
      });
    }
  }

  /** Loads what is not polled, once for each sample of the cluster. */
  async loadDetails() {
    const status = this.data?.commands && this.data.status;
    if (status?.state !== "connected") this.settings = { error: "Unknown" };
    else if (!this.isLoadingDetails && this.detailsOf !== status.sampled_at_ms) {
      [this.isLoadingDetails, this.detailsOf] = [true, status.sampled_at_ms];
      await this.route.start?.(this);
      if (this.route.settings) this.settings = await get(address("/api/settings", this.route.settings(this.query)));
      this.isLoadingDetails = false;
    }
    this.draw();
  }

  banner(status) {
    const unknown = (...body) => notice("warning", "The state of the cluster is unknown", h("p", {}, body));
    if (this.isSilent()) {
      return unknown(`weir ui has not responded since ${clock(this.respondedAt)}. Check that the command still runs. The page keeps trying.`);
    }
    const age = status?.sampled_at_ms ? ` The names below are from ${clock(status.sampled_at_ms)}.` : "";
    if (status?.state === "outdated") return unknown("The next sample is overdue.", age);
    if (status?.state !== "unreachable") return null;
    return notice("critical", "The cluster is unreachable, so its state is unknown",
      h("p", {}, status.error), h("p", { class: "muted" }, `The console keeps trying.${age}`));
  }

  content(data) {
    if (data.isSignedOut) return signInForm(this);
    // Records that were read stay true.
    if (this.isSilent() && !this.route.start) return [];
    if (data.status?.state === "connecting") return [h("p", { class: "empty" }, "Connecting to the cluster…")];
    if (data.status && !data.status.sampled_at_ms) return [];
    if (!data.commands) return [notice("warning", data.error)];
    const view = this.route.view(this, data, this.settings);
    return [view, !this.route.start && commands(this, data.commands, this.route.api(this.query))];
  }

  draw() {
    if (!this.isCurrent()) return;
    const status = this.data?.status;
    const banner = this.banner(status);
    const tone = banner ? "critical" : status?.state === "connected" ? "ok" : "neutral";
    update(element("banner"), [banner]);
    update(element("status"), [status && h("span", {}, h("i", { class: `dot ${tone}` }), status.bootstrap_server, " · read-only")]);
    if (this.data) update(element("view"), this.content(this.data));
  }
}

async function visit() {
  const refusal = await redeemCode();
  current = new Page(location.hash);
  current.state.refusal = refusal;
  const { route, query } = current;
  document.title = `${printable(query.name ?? query.topic ?? route.tab)} · Weir`;
  update(element("nav"), TABS.map(([label, href]) => h("a", { href, "aria-current": label === route.tab && "page" }, label)));
  element("view").replaceChildren();
  current.poll();
}

addEventListener("hashchange", visit);
// A request to a suspended server neither succeeds nor fails, so a timer notices the silence.
setInterval(() => current?.isSilent() && current.draw(), POLL_MS / 2);
document.addEventListener("visibilitychange", () => {
  current?.draw();
  current?.wake?.();
});
visit();
