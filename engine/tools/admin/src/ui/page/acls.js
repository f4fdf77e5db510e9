// The view of the ACLs.

import { h } from "./dom.js";
import { plural } from "./format.js";
import { badge, card, filterBox, heading, matchesFilter, muted, notice, table } from "./widgets.js";

const resource = (acl) => [muted(acl.resource), " ", acl.name, acl.pattern === "prefix" && [" ", badge("neutral", "prefix")]];

export function acls(page, data) {
  if (!data.acls) {
    return [heading("ACLs"), notice("warning", "The cluster does not list its ACLs", h("p", {}, data.acls_error))];
  }
  const rows = data.acls.filter((acl) => matchesFilter(page, Object.values(acl).join(" ")));
  const emptyText = data.acls.length ? "No ACL matches." : "The cluster has no ACLs. Add one with weir acl allow.";
  return [
    heading("ACLs", `${plural(data.acls.length, "ACL")} · A denial overrides every permission.`, filterBox(page, "Filter ACLs")),
    card(null, null, table(page, "acls", rows, emptyText, [
      ["Principal", "name", (acl) => acl.principal, (acl) => acl.principal],
      ["Permission", "", (acl) => badge(acl.permission === "allow" ? "ok" : "critical", acl.permission), (acl) => acl.permission],
      ["Operation", "", (acl) => acl.operation, (acl) => acl.operation],
      ["Resource", "name", resource, (acl) => `${acl.resource} ${acl.name}`],
      ["Host", "", (acl) => acl.host, (acl) => acl.host],
    ])),
  ];
}
