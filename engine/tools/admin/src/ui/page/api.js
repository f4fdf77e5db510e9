// Requests to the server of the console.

export const SERVER_DOWN = "The console cannot reach weir ui. Start the command again.";

/** The JSON at a path. Every failure becomes an object with `error`. */
export async function get(path) {
  try {
    return await (await fetch(location.origin + path)).json();
  } catch {
    return { error: SERVER_DOWN };
  }
}

/** Saves the response as a file, and returns why the scan stopped or the error. */
export async function download(path, fileName) {
  try {
    const response = await fetch(location.origin + path);
    if (!response.ok) return await response.json();
    const href = URL.createObjectURL(await response.blob());
    Object.assign(document.createElement("a"), { href, download: fileName }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60000);
    return { stopped: response.headers.get("Weir-Stopped"), records: Number(response.headers.get("Weir-Records")) };
  } catch {
    return { error: SERVER_DOWN };
  }
}
