// Node's classes are functions, which older packages call without `new`: `Server(listener)` creates
// an object, and `ServerResponse.call(this, request)` initialises one that exists.

/** @type {object | undefined} The next constructor of a `base` gives this its fields. */
let adopted;

/**
 * What a class extends in order to become `callable`.
 * @template T
 * @param {T} Parent a function @param {any} initialize called in its place @returns {T}
 */
export function base(Parent, initialize = Parent) {
  /** @this {object} @param {unknown[]} args */
  function Base(...args) {
    const self = adopted ?? this;
    adopted = undefined;
    initialize.apply(self, args);
    return self;
  }
  Base.prototype = /** @type {any} */ (Parent).prototype;
  return Object.setPrototypeOf(Base, /** @type {any} */ (Parent));
}

/**
 * @template {new (...args: any[]) => any} T
 * @param {T} Class which descends from a `base` @param {string} [name] @returns {T}
 */
export function callable(Class, name = Class.name) {
  /** @this {unknown} @param {unknown[]} args */
  function Callable(...args) {
    if (new.target) return Reflect.construct(Class, args, new.target);
    if (!(this instanceof Class)) return new Class(...args);
    adopted = /** @type {object} */ (this);
    try {
      new Class(...args);
    } finally {
      adopted = undefined;
    }
  }
  Callable.prototype = Class.prototype;
  Class.prototype.constructor = Object.defineProperty(Callable, "name", { value: name });
  return Object.setPrototypeOf(Callable, Class);
}

/**
 * Lets the objects below `prototype` get a property when it is first read.
 * @param {object} prototype @param {string} name @param {(object: any) => unknown} create assigns it and returns it
 */
export function defineLazily(prototype, name, create) {
  Object.defineProperty(prototype, name, {
    get() {
      return create(this);
    },
    set(value) {
      const attributes = { value, writable: true, enumerable: true, configurable: true };
      Object.defineProperty(this, name, attributes);
    },
  });
}
