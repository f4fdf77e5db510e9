// Formats numbers, times and record payloads. An unknown value is a dash.

const orDash = (format) => (value) => (value == null ? "–" : format(value));
const pad = (value, width = 2) => String(value).padStart(width, "0");

/** Offsets arrive as strings, because a JavaScript number holds only 53 bits. */
export const count = orDash((value) =>
  (typeof value === "string" ? BigInt(value) : Math.round(value)).toLocaleString("en-US"));
export const compact = orDash((value) =>
  value.toLocaleString("en-US", { notation: "compact", maximumSignificantDigits: 3 }));
export const rate = orDash((value) => `${value > 0 && value < 10 ? value.toFixed(1) : count(value)}/s`);
export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** The field of a row, or its lower bound if only a part is known. */
export const bounded = (row, field, format) =>
  (row[field] == null && row[`${field}_at_least`] != null ? `At least ${format(row[`${field}_at_least`])}` : format(row[field]));
/** Marks the count of a list that may be incomplete. */
export const atLeast = (isComplete, text) => (isComplete === false ? `At least ${text}` : text);
export const topicCount = (all, internal) => plural(all - internal, "topic") + (internal ? ` and ${count(internal)} internal` : "");

export const bytes = orDash((value) => {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  const scaled = value / 1024 ** power;
  return `${scaled.toFixed(power && scaled < 100 ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][power]}`;
});

/** The units match those of the lag sentence, which the server writes. */
export const duration = orDash((seconds) => {
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${count(seconds / 86400)} days`;
});

export function clock(ms) {
  const date = new Date(ms);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => pad(part)).join(":");
}

/** Local time. A producer may set any timestamp, including one that is no valid date. */
export function dateTime(ms) {
  const date = new Date(ms);
  if (ms < 0 || Number.isNaN(date.getTime())) return `timestamp ${ms}`;
  const day = `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`;
  return `${day} ${clock(ms)}.${pad(date.getMilliseconds(), 3)}`;
}

export const payloadBytes = (payload) =>
  payload.text == null
    ? Uint8Array.from(payload.hex.match(/../g) ?? [], (pair) => parseInt(pair, 16))
    : new TextEncoder().encode(payload.text);

export const payloadText = (payload) => payload.text ?? new TextDecoder().decode(payloadBytes(payload));

export const hexPairs = (data) => Array.from(data, (byte) => pad(byte.toString(16))).join(" ");

export function hexDump(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const row = data.subarray(at, at + 16);
    const ascii = String.fromCharCode(...row.map((byte) => (byte >= 32 && byte < 127 ? byte : 46)));
    lines.push(`${pad(at.toString(16), 6)}  ${hexPairs(row).padEnd(47)}  ${ascii}`);
  }
  return lines.join("\n");
}

/** Indents JSON, or returns null for other text. It copies tokens, so large integers stay exact. */
export function indentedJson(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return (depth++, token + newline());
    if (token === "}" || token === "]") return (depth--, newline() + token);
    if (token === ",") return token + newline();
    return token === ":" ? ": " : token.trim();
  });
}
