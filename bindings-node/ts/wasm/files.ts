/**
 * Implements the read-only file functions of WASI, with which the engine reads certificates and password files.
 *
 * The offsets and constants are defined by WASI preview 1.
 */

import { closeSync, fstatSync, openSync, readSync, statSync, type Stats } from 'node:fs'

import type { Memory } from './webassembly.js'

const SUCCESS = 0
const BAD_FILE = 8
const IO_ERROR = 29

/** The WASI error number for each Node.js error code. */
const ERRORS: Readonly<Record<string, number>> = {
  EACCES: 2,
  EISDIR: 31,
  ENOENT: 44,
  ENOTDIR: 54,
  EPERM: 63,
}

/** The descriptor of the only preopened directory, which is the file system root. */
const ROOT = 3
const ROOT_PATH = '/'

/** The prefix that makes a WASI path absolute. On Windows the path already starts with a drive letter. */
const PATH_PREFIX = process.platform === 'win32' ? '' : ROOT_PATH

const DIRECTORY = 3
const REGULAR_FILE = 4
const OTHER = 0

type Functions = Readonly<Record<string, (...args: number[]) => number>>

/** Returns the WASI imports. `view` and `memory` are getters, because the module's memory moves when it grows. */
export function files(view: () => DataView, memory: () => Memory): Functions {
  const decoder = new TextDecoder()
  const bytes = (from: number, length: number): Uint8Array =>
    new Uint8Array(memory().buffer, from, length)
  const pathOf = (from: number, length: number): string =>
    PATH_PREFIX + decoder.decode(bytes(from, length))
  const withErrno = (work: () => void): number => {
    try {
      work()
      return SUCCESS
    } catch (error) {
      return ERRORS[(error as NodeJS.ErrnoException).code ?? ''] ?? IO_ERROR
    }
  }
  const writeStat = (into: number, stats: Stats): void => {
    bytes(into, 64).fill(0)
    const kind = stats.isDirectory() ? DIRECTORY : stats.isFile() ? REGULAR_FILE : OTHER
    view().setUint8(into + 16, kind)
    view().setBigUint64(into + 32, BigInt(stats.size), true)
  }
  return {
    fd_prestat_get(file, into) {
      if (file !== ROOT) return BAD_FILE
      view().setUint32(into, 0, true)
      view().setUint32(into + 4, ROOT_PATH.length, true)
      return SUCCESS
    },
    fd_prestat_dir_name(_, into) {
      bytes(into, 1).set([ROOT_PATH.charCodeAt(0)])
      return SUCCESS
    },
    fd_fdstat_get(file, into) {
      bytes(into, 24).fill(0xff)
      view().setUint8(into, file === ROOT ? DIRECTORY : REGULAR_FILE)
      view().setUint16(into + 2, 0, true)
      return SUCCESS
    },
    path_open(...args) {
      const [, , path = 0, length = 0] = args
      return withErrno(() => {
        view().setUint32(args.at(-1) ?? 0, openSync(pathOf(path, length), 'r'), true)
      })
    },
    path_filestat_get: (_, _flags, path = 0, length = 0, into = 0) =>
      withErrno(() => {
        writeStat(into, statSync(pathOf(path, length)))
      }),
    fd_filestat_get: (file = 0, into = 0) =>
      withErrno(() => {
        writeStat(into, fstatSync(file))
      }),
    fd_read: (file = 0, iovecs = 0, _, read = 0) =>
      withErrno(() => {
        // Fill only the first buffer. The caller handles a short read by calling again.
        const buffer = bytes(view().getUint32(iovecs, true), view().getUint32(iovecs + 4, true))
        view().setUint32(read, readSync(file, buffer), true)
      }),
    fd_close: (file = 0) =>
      withErrno(() => {
        closeSync(file)
      }),
  }
}
