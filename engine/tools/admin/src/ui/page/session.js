// Signs the browser in, with the code in the address that weir ui prints or with its token.

import { signIn } from "./api.js";
import { h } from "./dom.js";
import { card, heading, notice } from "./widgets.js";

/**
 * Redeems a sign-in code in the address, and removes it from there.
 * @returns {Promise<string | undefined>} Why the code did not sign the browser in.
 */
export async function redeemCode() {
  const code = location.hash.match(/^#sign-in=(.*)$/s)?.[1];
  if (code == null) return undefined;
  history.replaceState(null, "", "#/");
  const { isSignedOut, error } = await signIn(code);
  return isSignedOut ? "This address was already used, or belongs to an earlier run of weir ui." : error;
}

/**
 * The form for the token. It keeps the address, so that a link leads to its view afterwards.
 * @param {{state: {refusal?: string}, set: (name: string, value: unknown) => void, reload: () => void}} page
 * @returns {Array<Node | undefined>}
 */
export function signInForm(page) {
  /** @param {SubmitEvent} event */
  const onsubmit = async (event) => {
    event.preventDefault();
    const { isSignedOut, error } = await signIn(event.target.elements.token.value.trim());
    if (isSignedOut || error) page.set("refusal", isSignedOut ? "This is not the token of the console." : error);
    else page.reload();
  };
  return [
    heading("Sign in", "Enter the token that weir ui has printed, or that of --token-file or WEIR_UI_TOKEN."),
    card(null, null, h("form", { id: "sign-in", onsubmit },
      h("label", { class: "field grow" }, h("span", {}, "Token"), h("input", { name: "token", type: "password", required: true, autofocus: true })),
      h("button", { class: "primary" }, "Sign in"))),
    page.state.refusal && notice("warning", page.state.refusal),
  ];
}
