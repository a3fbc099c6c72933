// The progress of a service's roll-out.

/** @type {(service: {id: string}, changed: () => void) => null} */
export const rollout = () => null;
