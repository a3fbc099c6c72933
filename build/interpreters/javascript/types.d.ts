// For `tsc`: the host's interfaces, the libraries that only a build installs, and the engine's additions.

declare module "fermyon:*";
declare module "skep:*";
declare module "std:*";
declare module "wasi:*";
declare module "@jridgewell/*";
declare module "@noble/*";
declare module "@ungap/*";
declare module "browserify-zlib";
declare module "buffer/index.js";
declare module "componentize-qjs";
declare module "esbuild";
declare module "event-target-shim";
declare module "http-parser-js";
declare module "node-inspect-extracted";
declare module "sucrase";
declare module "tr46/*";
declare module "unenv/*";
declare module "web-streams-polyfill";
declare module "whatwg-url";

declare const __cqjs: { getMemoryUsage(): Record<string, number> };
declare const wit: { Stream: any; Future: any };

interface Uint8ArrayConstructor {
  fromBase64(text: string): Uint8Array;
  fromHex(text: string): Uint8Array;
}

interface Uint8Array {
  toBase64(options?: { alphabet: string; omitPadding: boolean }): string;
  toHex(): string;
}
