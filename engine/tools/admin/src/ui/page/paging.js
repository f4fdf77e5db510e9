// Loads the list of records page by page, follows its end, and says how much of the topic it covers.

import { get } from "./api.js";
import { count, plural } from "./format.js";
import { address } from "./widgets.js";

/**
 * @typedef {object} Page A visit of the view of records (main.js).
 * @property {Record<string, string>} query
 * @property {Record<string, any>} state
 * @property {(name: string, value: unknown) => void} set
 * @property {() => boolean} isCurrent
 */

const LIVE_RECORDS_MAX = 500;
const LIVE_PAUSE_MS = 1000;
const TIMEOUT_MS = 120000;

/** @type {(page: Page) => boolean} */
export const isFromEnd = (page) => (page.query.from ?? (page.query.offset || page.query.time ? "" : "end")) === "end";
/** @type {(page: Page) => boolean} */
export const selects = (page) => Boolean(page.query.search?.trim() || page.query.filter?.trim());
/** @type {(record: {partition: number, offset: string}) => string} */
export const recordId = (record) => `${record.partition}:${record.offset}`;
/** @type {(page: Page) => Record<string, string | null>} The query without the linked record. */
export const listQuery = (page) => ({ ...page.query, record: null, topic_id: null });

/**
 * Adds a response to the list, whose records are oldest first.
 * @param {Page} page
 * @param {Record<string, any>} result
 * @param {boolean} isTail Whether the response has the records after a list from the end.
 */
function extend(page, result, isTail) {
  const isNew = !page.state.list || result.is_recreated;
  if (isNew) page.state.list = { records: [], scanned: 0, undecoded: 0, isRecreated: result.is_recreated };
  const { list } = page.state;
  const isOlder = isFromEnd(page) && !isTail;
  const known = new Set(list.records.map(recordId));
  const added = result.records.filter((record) => !known.has(recordId(record)));
  list.records = isOlder ? [...added, ...list.records] : [...list.records, ...added];
  list.scanned += result.scanned_records;
  list.undecoded += result.undecoded?.records ?? 0;
  list.undecodedReason ??= result.undecoded?.reason;
  if (isNew || !isOlder) list.cursor = result.cursor;
  if (isNew || !isTail) Object.assign(list, { before: result.before, remaining: result.remaining_offsets });
  else list.hasGaps ||= result.skipped;
  page.state.result = result;
}

/**
 * Loads the first page or the next one.
 * @param {Page} page
 * @param {boolean} [isLive] Whether to load newer records, whatever the direction of the list is.
 * @returns {Promise<boolean>} Whether the request succeeded.
 */
export async function load(page, isLive = false) {
  const { state } = page;
  if (state.loading) return false;
  page.set("loading", true);
  const position = isFromEnd(page) && !isLive ? { before: state.list?.before } : { cursor: state.list?.cursor };
  const result = await get(address("/api/records", { ...listQuery(page), ...position }), TIMEOUT_MS);
  state.error = result.error;
  if (!result.error) extend(page, result, isLive && isFromEnd(page));
  page.set("loading", false);
  return !result.error;
}

/**
 * Starts or stops a search that goes on until it has another match or nothing is left.
 * @param {Page} page
 */
export async function searchOn(page) {
  const { state } = page;
  const run = state.searching ? null : Symbol("search");
  page.set("searching", run);
  while (run && state.searching === run && page.isCurrent()) {
    const goesOn = (await load(page)) && state.result.stopped === "time" && !state.result.records.length;
    if (!goesOn && state.searching === run) page.set("searching", null);
  }
}

/**
 * Starts or pauses the live tail.
 * @param {Page} page
 */
export async function follow(page) {
  const { state } = page;
  const run = state.live ? null : Symbol("live");
  state.searching = null;
  page.set("live", run);
  while (run && state.live === run && page.isCurrent()) {
    if (!document.hidden && (await load(page, true)) && state.result.records.length && state.list.records.length > LIVE_RECORDS_MAX) {
      page.set("list", { ...state.list, records: state.list.records.slice(-LIVE_RECORDS_MAX), isTrimmed: true });
    }
    await new Promise((resolve) => setTimeout(resolve, LIVE_PAUSE_MS));
  }
}

/**
 * The records that a search has covered, such as "the newest 50,000 records".
 * @param {Page} page
 * @returns {string}
 */
export function searched(page) {
  const { list, result } = page.state;
  const records = plural(list.scanned, "record");
  if (result.errors.length || list.hasGaps) return `${records}, with gaps`;
  if (list.remaining) return `the ${isFromEnd(page) ? "newest" : "first"} ${records}`;
  return isFromEnd(page) || page.query.from === "start" ? `all ${records}` : `the ${records} from there to the end`;
}

/**
 * Sentences about what the list covers and leaves out.
 * @param {Page} page
 * @returns {string[]}
 */
export function coverage(page) {
  const { list, result } = page.state;
  return [
    list.isRecreated && "The topic was deleted and created again, so the list has restarted.",
    selects(page) && `Searched ${searched(page)}.`,
    list.remaining > 0 && `Up to ${count(list.remaining)} ${isFromEnd(page) ? "older" : "newer"} records remain.`,
    list.undecoded > 0 && `${plural(list.undecoded, "record")} could not be deserialized for the search: ${list.undecodedReason}.`,
    result.unstable_offsets > 0 && `An open transaction hides the last ${plural(result.unstable_offsets, "offset")}.`,
    list.hasGaps && "Records arrived faster than the page shows them, so some are left out.",
    list.isTrimmed && `The live tail keeps only its last ${LIVE_RECORDS_MAX} records.`,
  ].filter(Boolean);
}
