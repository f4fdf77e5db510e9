// Requests to the server of the console.

export const SERVER_DOWN = "weir ui does not respond. Check that the command still runs.";
const KEY_ITEM = "weir-session-key";

// Unlike a cookie, local storage is not sent to the other ports of this host. A browser may deny
// the storage, and the key then lasts as long as this page.
let keyOfPage = "";

function sessionKey() {
  try {
    return localStorage.getItem(KEY_ITEM) ?? keyOfPage;
  } catch {
    return keyOfPage;
  }
}

function request(path, timeoutMs, secret = sessionKey()) {
  return fetch(location.origin + path, { headers: { Authorization: `Bearer ${secret}` }, signal: AbortSignal.timeout(timeoutMs) });
}

/** The JSON at a path. Every failure becomes an object with `error`. */
export async function get(path, timeoutMs = 30000, secret) {
  try {
    const response = await request(path, timeoutMs, secret);
    return { ...(await response.json()), isSignedOut: response.status === 401 };
  } catch {
    return { error: SERVER_DOWN };
  }
}

/** Exchanges the token or a sign-in code for a session key, and returns the response. */
export async function signIn(secret) {
  if (/[^!-~]/.test(secret)) return { isSignedOut: true };
  const session = await get("/api/session", undefined, secret);
  if (!session.key) return session;
  keyOfPage = session.key;
  try {
    localStorage.setItem(KEY_ITEM, session.key);
  } catch {
    // The page has the key.
  }
  return session;
}

/** The response as a temporary address in `href` with its `headers`, or an object with `error`. */
export async function download(path) {
  try {
    const response = await request(path, 300000);
    if (!response.ok) return await response.json();
    const href = URL.createObjectURL(await response.blob());
    setTimeout(() => URL.revokeObjectURL(href), 60000);
    return { href, headers: response.headers };
  } catch {
    return { error: SERVER_DOWN };
  }
}
