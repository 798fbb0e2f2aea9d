// Numbers, times and bytes as text, and keys from text.

import { parameter } from './route.js';

const decimal = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, notation: 'compact' });

export const count = (number) => number.toLocaleString('en');
export const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;
export const rate = (number) => `${compact.format(number)}/s`;
export const percent = (ratio) => `${decimal.format(100 * ratio)} %`;

function scaled(number, step, units) {
  const power = Math.min(units.length - 1, Math.floor(Math.log(Math.max(1, number)) / Math.log(step)));
  return `${decimal.format(number / step ** power)} ${units[power]}`;
}

export const size = (bytes) => scaled(bytes, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB']);
export const micros = (number) => scaled(number, 1000, ['µs', 'ms', 's']);

/** The two largest units of a duration. */
export function duration(seconds) {
  const parts = [[seconds / 86400, 'd'], [(seconds / 3600) % 24, 'h'], [(seconds / 60) % 60, 'min'], [seconds % 60, 's']];
  const first = parts.findIndex(([number, unit]) => number >= 1 || unit === 's');
  return parts.slice(first, first + 2).map(([number, unit]) => `${Math.floor(number)} ${unit}`).join(' ');
}

const formats = [undefined, 'UTC'].map((timeZone) => ({
  day: new Intl.DateTimeFormat('sv', { timeZone, dateStyle: 'short' }),
  time: new Intl.DateTimeFormat('en-GB', { timeZone, timeStyle: 'medium' }),
}));

/** Local time or UTC, with the date unless it is today. */
export function time(millis) {
  const isUtc = parameter('utc') === '1';
  const format = formats[Number(isUtc)];
  const day = format.day.format(millis);
  return `${day === format.day.format(Date.now()) ? '' : `${day} `}${format.time.format(millis)}${isUtc ? ' UTC' : ''}`;
}

export function fromBase64(text) {
  return Uint8Array.from(atob(text.replaceAll('-', '+').replaceAll('_', '/')), (character) => character.charCodeAt(0));
}

/** Converts a typed key to the base64 of the routes. `\xNN` is a byte, and `\\` a backslash. */
export function encodeKey(text) {
  const bytes = text.split(/(\\\\|\\x[0-9a-fA-F]{2})/).flatMap((part, index) => {
    if (index % 2 === 0) return [...new TextEncoder().encode(part)];
    return part === '\\\\' ? 0x5c : parseInt(part.slice(2), 16);
  });
  const binary = bytes.map((byte) => String.fromCharCode(byte)).join('');
  return btoa(binary).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

const hex = (byte) => byte.toString(16).padStart(2, '0');
const escaped = (bytes) => [...bytes].map((byte) => `\\x${hex(byte)}`).join('');

/** The text of valid UTF-8, or null. If the bytes are truncated, an incomplete last character is omitted. */
export function utf8(bytes, isTruncated = false) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isTruncated });
  } catch {
    return null;
  }
}

/** The inverse of `encodeKey`. Escapes invisible characters, and the non-ASCII bytes of a key that is not UTF-8. */
export function decodeKey(base64) {
  const bytes = fromBase64(base64);
  const text = utf8(bytes);
  const safe = (text ?? [...bytes].map((byte) => String.fromCharCode(byte)).join('')).replace(/\\(?![ -[\]-wy-~])/g, '\\\\');
  return text === null
    ? safe.replace(/[^ -~]/g, (character) => escaped([character.charCodeAt(0)]))
    : safe.replace(/\p{C}/gu, (character) => escaped(new TextEncoder().encode(character)));
}

export function hexDump(bytes) {
  const lines = [];
  for (let offset = 0; offset < bytes.length; offset += 16) {
    const row = [...bytes.subarray(offset, offset + 16)];
    const text = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${offset.toString(16).padStart(4, '0')}  ${row.map(hex).join(' ').padEnd(47)}  ${text}`);
  }
  return lines.join('\n');
}

/** Indents JSON without converting its numbers, which would round large ones. Returns null if the text is not JSON. */
export function indentedJson(text) {
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const line = (change) => `\n${'  '.repeat(Math.min((depth += change), 32))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === '{' || token === '[') return token + line(1);
    if (token === '}' || token === ']') return line(-1) + token;
    if (token === ',') return token + line(0);
    return token === ':' ? ': ' : token.trim();
  });
}
