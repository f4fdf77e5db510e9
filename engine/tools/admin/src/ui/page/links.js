// The address of one record, and the lookup of the record that an address names.

import { get } from "./api.js";
import { recordId } from "./paging.js";
import { address } from "./widgets.js";

/** @typedef {import("./paging.js").Page} Page */

/** @type {(page: Page) => Record<string, string>} The parameters that decide how a record is read. */
function reading({ query }) {
  const { topic, isolation, key_deserializer, value_deserializer } = query;
  return { topic, isolation, key_deserializer, value_deserializer };
}

/**
 * The parameters that name a record. With the topic's ID, a later topic of that name does not match.
 * @type {(page: Page, record: {partition: number, offset: string}) => Record<string, string>}
 */
export const naming = (page, record) => ({ record: recordId(record), topic_id: (page.state.result ?? page.state.linked).topic_id });

/** @type {(page: Page, record: {partition: number, offset: string}) => string} */
export const recordLink = (page, record) => address("#/records", { ...reading(page), ...naming(page, record) });

/** @type {(page: Page, record: {partition: number | string, offset: string}) => Record<string, unknown>} */
export const queryFrom = (page, { partition, offset }) => ({ ...reading(page), partition, from: "offset", offset });

/**
 * Reads the record that the address names.
 * @param {Page} page
 * @returns {Promise<{record?: object, topic_id?: string, missing?: string, error?: string}>}
 */
export async function findLinked(page) {
  const [, partition, offset] = page.query.record.match(/^(\d+):0*(\d+)$/) ?? [];
  if (!offset) return { missing: "The address must name a record as PARTITION:OFFSET." };
  const result = await get(address("/api/records", { ...queryFrom(page, { partition, offset }), limit: 1 }));
  const error = result.error ?? result.errors[0];
  if (error) return { error };
  if (page.query.topic_id && result.topic_id && page.query.topic_id !== result.topic_id) {
    return { missing: "The link belongs to another topic of this name, which was deleted or is in another cluster." };
  }
  const [record] = result.records;
  if (record?.offset === offset) return { record, topic_id: result.topic_id };
  if (!record && result.stopped !== "end") return { error: "The broker did not return the record in time." };
  if (!record && result.unstable_offsets > 0) {
    return { error: "An open transaction hides this offset. Wait until it ends, or choose All records." };
  }
  const transaction = page.query.isolation === "read_uncommitted" ? "" : " belongs to an aborted transaction,";
  return { missing: `Partition ${partition} has no record at offset ${offset}. It was deleted or compacted,${transaction} or never existed.` };
}
