/**
 * Recognizes an object behind a proxy.
 *
 * NestJS's `instrument` option wraps each provider in a proxy, and each alias of the provider in another proxy. A method
 * can receive the object or a proxy as `this`. Pass an injected object to a function of this module before you compare
 * it, use it as a key, or hold it weakly.
 */

/** A hidden property that refers to its own object. Other copies of this package read it too. */
const IDENTITY = Symbol.for('quorlock.identity')

/** Returns the reference that {@link identify} has stored in `object`, or else `object`. Does not modify `object`. */
export function identityOf<T extends object>(object: T): T {
  try {
    // Unlike a plain read, this bypasses a `get` trap and ignores the prototype.
    return (Object.getOwnPropertyDescriptor(object, IDENTITY)?.value as T | undefined) ?? object
  } catch {
    // Some proxies throw outside a request.
    return object
  }
}

/**
 * Returns the same reference for an object and all its proxies: the first reference that was passed to this function.
 * Call it in a constructor to make that reference the object itself.
 */
export function identify<T extends object>(object: T): T {
  // A frozen object rejects the property, and is then identified by the given reference.
  if (!Object.hasOwn(object, IDENTITY))
    Reflect.defineProperty(object, IDENTITY, { value: object, configurable: true })
  return identityOf(object)
}

/**
 * Makes the methods and getters of `object` run on `object`, even if they are called on a proxy. A proxy has no access
 * to private fields. Each call reads the prototype, so that a spy on the prototype takes effect.
 */
export function bindMembers<T extends object>(object: T, type: { readonly prototype: T }): T {
  const prototype = Object.getPrototypeOf(object) as object
  for (const name of Reflect.ownKeys(type.prototype)) {
    if (name === 'constructor' || Object.hasOwn(object, name)) continue
    const member: unknown = Object.getOwnPropertyDescriptor(type.prototype, name)?.value
    const get = (): unknown => Reflect.get(prototype, name, object)
    if (typeof member === 'function') {
      const value = (...args: unknown[]): unknown =>
        Reflect.apply(get() as () => unknown, object, args)
      Object.defineProperties(value, {
        name: { value: member.name },
        length: { value: member.length },
      })
      Object.defineProperty(object, name, { value, configurable: true, writable: true })
    } else {
      Object.defineProperty(object, name, { get, configurable: true })
    }
  }
  return object
}
