/** Defines the injection tokens of clients. */

import { Inject } from '@nestjs/common'

import { Client } from '../client.js'

/** Returns the injection token of the client `name`. The token of the unnamed client is the `Client` class. */
export function quorlockToken(name?: string): typeof Client | string {
  return name === undefined ? Client : `quorlock:${name}`
}

/** Injects the client `name`, or the unnamed client. The unnamed client can also be injected by its type, `Client`. */
export function InjectQuorlock(name?: string): PropertyDecorator & ParameterDecorator {
  return Inject(quorlockToken(name))
}
