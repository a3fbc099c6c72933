// The interpreter's modules, as far as the JavaScript starter uses them.

declare module "skep" {
  export const env: Record<string, string | undefined>;
  export function database(name?: string): {
    execute(statement: string, ...values: unknown[]): Record<string, unknown>[];
  };
}

declare module "node:fs" {
  export function existsSync(path: string): boolean;
  export function readFileSync(path: string): Uint8Array;
  export function readFileSync(path: string, encoding: "utf8"): string;
}

// What componentize-qjs gives the handler of samples/uploads.

declare module "wasi:*";

interface SymbolConstructor {
  readonly dispose: unique symbol;
}
