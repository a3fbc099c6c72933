// The button with which every page ends the session, and removes what the browser keeps for its user.

import { confirmed } from "./confirm.js";
import { h } from "./dom.js";
import { claimDrafts, draftKeys, removeDrafts } from "./drafts.js";
import { signOut } from "./session.js";
import { disconnect, link, swarm } from "./swarm.js";
import { keepVisit, visit } from "./visitor.js";

export const signOutButton = () => h("button", { key: "sign out", type: "button", class: "quiet", onclick: leave }, "Sign out");

async function leave() {
  // An ended demo and an invitation's page have only the visitor's token.
  const isConnected = ["live", "lost"].includes(link.state);
  const stack = isConnected ? link.stack : (visit()?.tenant ?? link.stack);
  const advice = link.state === "refused" ? "Download your code first." : "Copy it from the welcome card on your first page if you want to come back.";
  const question = { title: "Sign out of your demo?", text: `This browser forgets your access token. ${advice}`, action: "Sign out" };
  if (visit() && !(await confirmed(question))) return;
  const drafts = { title: "Discard your drafts?", text: "Signing out deletes the code that you edited here and have not deployed.", action: "Discard" };
  // A user of the whole swarm also sees the visitors' services, whose drafts are not that user's.
  if (stack) claimDrafts(stack, visit(), [...swarm.service.keys()]);
  if (draftKeys(stack).length > 0 && !(await confirmed(drafts))) return;
  removeDrafts(draftKeys(stack));
  keepVisit(null);
  disconnect();
  signOut();
}
