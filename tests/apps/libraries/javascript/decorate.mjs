// Node.js has no syntax for decorators, so this applies them as TypeScript's output does.

import "reflect-metadata";
import { __decorate, __metadata } from "tslib";

/**
 * @param {Function} target a class
 * @param {Record<string, [Function, ...Function[]]>} fields each one's type and decorators
 * @param {Function[]} [own] the decorators of the class
 */
export function decorate(target, fields, own = []) {
  for (const [name, [type, ...decorators]] of Object.entries(fields))
    __decorate([...decorators, __metadata("design:type", type)], target.prototype, name, undefined);
  __decorate(own, target);
}
