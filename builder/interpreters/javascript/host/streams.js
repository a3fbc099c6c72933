// New streams and futures of the component model. componentize-qjs offers them as global names,
// which an app must not see.

const { wit, __cqjs: factories } = /** @type {any} */ (globalThis);
for (const name of ["wit", "__cqjs"]) Reflect.deleteProperty(globalThis, name);

/** @param {string} type such as `U8` @returns {{readable: any, writable: any}} */
export const newStream = (type) => factories.makeStream(typeOf(wit.Stream, type));
/** @param {string} type @returns {{readable: any, writable: any}} */
export const newFuture = (type) => factories.makeFuture(typeOf(wit.Future, type));

/** @param {Record<string, number>} types @param {string} name */
function typeOf(types, name) {
  if (name in types) return types[name];
  throw new TypeError(`world.wit has no stream or future of the type ${name}`);
}
