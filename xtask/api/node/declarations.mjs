// Lists what a module exports, as TypeScript's checker sees it.
//
// Types are written out wherever they are used, so the names of private ones do not appear. In a
// subject, `(0)` is the first argument, `()` the result, `[]` an element and `<0>` a type argument.

import ts from '../../../node/node_modules/typescript/lib/typescript.js';
import { Defaults } from './defaults.mjs';
import { isOurs } from './syntax.mjs';
import { Values } from './values.mjs';

/**
 * Who makes a value. An input `accepts` each alternative in a line of its own, so it may gain more.
 * An output `is` all of them in one line, so it may not. An exported type can be either: it keeps
 * its alternatives and fields, and the places that use it say the rest.
 *
 * @typedef {'input' | 'output' | 'either'} Role
 */

/** @type {Record<Role, Role>} */
const ROLE_OF_PARAMETERS = { input: 'output', output: 'input', either: 'either' };

export class Declarations {
  #program;
  #checker;
  #defaults;
  #values;
  /** @type {Map<ts.Symbol, string>} The classes that the present module exports as values. */
  #classes = new Map();
  /** @type {Set<ts.Type>} The types that are being written, at which a recursive one stops. */
  #open = new Set();

  /** @param {ts.Program} program */
  constructor(program) {
    this.#program = program;
    this.#checker = program.getTypeChecker();
    this.#defaults = new Defaults(program);
    this.#values = new Values(this.#checker);
  }

  /**
   * @param {string} name What programs import.
   * @param {string} path
   * @returns {Generator<string>}
   */
  *ofModule(name, path) {
    const checker = this.#checker;
    const file = this.#program.getSourceFile(path);
    const module = file && checker.getSymbolAtLocation(file);
    if (!module) throw new Error(`${path} is no module`);

    const values = checker.getTypeOfSymbol(module);
    const exports = checker.getExportsOfModule(module).map((exported) => ({
      exported: exported.name,
      symbol: exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported,
      isValue: values.getProperty(exported.name) !== undefined,
    }));
    const classes = exports.filter(({ symbol, isValue }) => isValue && symbol.flags & ts.SymbolFlags.Class);
    this.#classes = new Map(classes.map(({ symbol, exported }) => [symbol, exported]));

    for (const { exported, symbol, isValue } of exports) {
      const subject = `${name}.${exported}`;
      if (this.#classes.has(symbol) && isValue) yield* this.#class(subject, symbol);
      else if (isValue) yield* this.#value(subject, checker.getTypeOfSymbol(symbol), 'output');
      if (symbol.flags & ts.SymbolFlags.Type) yield* this.#exportedType(subject, symbol);
    }
  }

  /**
   * @param {string} subject
   * @param {ts.Symbol} symbol
   * @returns {Generator<string>}
   */
  *#exportedType(subject, symbol) {
    const declaration = /** @type {ts.DeclarationWithTypeParameters} */ (symbol.declarations?.[0]);
    const parameters = ts.getEffectiveTypeParameterDeclarations(declaration);
    const required = parameters.filter((parameter) => !parameter.default).length;
    for (let count = required; count <= parameters.length; count++) {
      yield count === 0 ? `${subject} type` : `${subject} type with ${count} arguments`;
    }

    for (const [at, { default: fallback }] of parameters.entries()) {
      if (fallback) yield* this.#value(`${subject}<${at}>`, this.#checker.getTypeFromTypeNode(fallback), 'either');
    }
    if (!this.#classes.has(symbol)) yield* this.#value(subject, this.#checker.getDeclaredTypeOfSymbol(symbol), 'either');
  }

  /**
   * @param {string} subject
   * @param {ts.Symbol} symbol
   * @returns {Generator<string>}
   */
  *#class(subject, symbol) {
    const instance = this.#checker.getDeclaredTypeOfSymbol(symbol);
    yield `${subject} class`;
    for (let base = instance.getBaseTypes()?.[0]; base; base = base.getBaseTypes()?.[0]) {
      const name = this.#nameOf(base);
      if (name) yield `${subject} extends ${name}`;
    }

    const statics = this.#checker.getTypeOfSymbol(symbol);
    for (const signature of statics.getConstructSignatures()) {
      if (isAccessible(signature.declaration)) yield* this.#parameters(`${subject}.constructor`, signature, 'input');
    }
    yield* this.#fields(`${subject}.static`, statics, 'output');
    yield* this.#fields(subject, instance, 'output');
  }

  /**
   * @param {string} subject
   * @param {ts.Type} type
   * @param {Role} role
   * @returns {Generator<string>}
   */
  *#value(subject, type, role) {
    const alternatives = type.isUnion() ? type.types : [type];
    const kinds = [...new Set(alternatives.flatMap((each) => this.#kindsOf(each, role)))].sort();
    if (role === 'output') yield `${subject} is ${kinds.join(' | ')}`;
    else yield* kinds.map((kind) => `${subject} accepts ${kind}`);

    for (const each of alternatives) {
      if (this.#open.has(each) || !isObject(each)) continue;
      this.#open.add(each);
      yield* this.#parts(subject, each, role);
      this.#open.delete(each);
    }
  }

  /**
   * @param {ts.Type} type No union.
   * @param {Role} role
   * @returns {string[]}
   */
  #kindsOf(type, role) {
    if (type.flags & ts.TypeFlags.Unknown) return [role === 'output' ? 'unknown' : 'anything'];
    // The library ignores what such a callback returns.
    if (type.flags & ts.TypeFlags.Void && role !== 'output') return ['anything'];
    if (type.flags & ts.TypeFlags.Any) return ['anything'];
    if (type.flags & ts.TypeFlags.TypeParameter) return ['generic'];
    if (!isObject(type)) return [this.#checker.typeToString(type)];

    const name = this.#nameOf(type);
    if (name === 'ReadonlyArray' && role !== 'output') return [name, 'Array'];
    if (name) return [name];
    if (type.getCallSignatures().length > 0) return ['function'];
    if (role !== 'input') return ['object'];

    const required = type.getProperties().filter(({ flags }) => !(flags & ts.SymbolFlags.Optional));
    return [`{${required.map(nameOfField).sort().join(', ')}}`];
  }

  /**
   * The name of a type that is not written out: an exported class, or one of a library.
   *
   * @param {ts.Type} type
   * @returns {string | undefined}
   */
  #nameOf(type) {
    if (this.#checker.isTupleType(type)) return `tuple of ${this.#argumentsOf(type).length}`;
    const symbol = type.getSymbol();
    if (!symbol || !(symbol.flags & (ts.SymbolFlags.Class | ts.SymbolFlags.Interface))) return undefined;
    return this.#classes.get(symbol) ?? (isOurs(symbol) ? undefined : symbol.name);
  }

  /**
   * @param {ts.Type} type
   * @returns {readonly ts.Type[]}
   */
  #argumentsOf(type) {
    const reference = /** @type {ts.TypeReference} */ (type);
    if (!(reference.objectFlags & ts.ObjectFlags.Reference)) return [];
    return this.#checker.getTypeArguments(reference).slice(0, reference.target.typeParameters?.length ?? 0);
  }

  /**
   * @param {string} subject
   * @param {ts.Type} type
   * @param {Role} role
   * @returns {Generator<string>}
   */
  *#parts(subject, type, role) {
    if (this.#nameOf(type)) {
      const parameters = /** @type {ts.TypeReference} */ (type).target?.typeParameters;
      for (const [at, argument] of this.#argumentsOf(type).entries()) {
        // Versions of TypeScript add parameters with defaults to the types of their library.
        if (argument === parameters?.[at].getDefault()) continue;
        yield* this.#value(subject + (this.#checker.isArrayType(type) ? '[]' : `<${at}>`), argument, role);
      }
      return;
    }

    for (const signature of type.getCallSignatures()) {
      yield* this.#parameters(subject, signature, ROLE_OF_PARAMETERS[role]);
      yield* this.#value(`${subject}()`, signature.getReturnType(), role);
    }
    for (const index of this.#checker.getIndexInfosOfType(type)) yield* this.#value(`${subject}.*`, index.type, role);
    yield* this.#fields(subject, type, role);
  }

  /**
   * @param {string} subject
   * @param {ts.Signature} signature
   * @param {Role} role That of the parameters.
   * @returns {Generator<string>}
   */
  *#parameters(subject, signature, role) {
    const { parameters } = signature;
    const declarations = signature.getDeclaration()?.parameters ?? [];
    const required = declarations.filter((each) => !this.#checker.isOptionalParameter(each) && !each.dotDotDotToken).length;
    if (role === 'input') {
      for (let count = required; count <= parameters.length; count++) yield `${subject} takes ${count} arguments`;
    }

    for (const [at, parameter] of parameters.entries()) {
      const place = `${subject}(${declarations[at]?.dotDotDotToken ? '...' : at})`;
      yield* this.#value(place, this.#checker.getTypeOfSymbol(parameter), role);
      if (role !== 'input' || at < required) continue;

      yield `${place} accepts undefined`;
      yield* this.#defaults.of(parameter).map((fact) => `${place} ${fact}`);
    }
  }

  /**
   * @param {string} subject
   * @param {ts.Type} type
   * @param {Role} role
   * @returns {Generator<string>}
   */
  *#fields(subject, type, role) {
    for (const field of type.getProperties()) {
      const declaration = field.declarations?.[0];
      if (field.flags & ts.SymbolFlags.Prototype || !isAccessible(declaration)) continue;
      if (declaration && !isOurs(field)) continue;

      const place = `${subject}.${nameOfField(field)}`;
      yield* this.#value(place, this.#checker.getTypeOfSymbol(field), role);
      if (role === 'input' && field.flags & ts.SymbolFlags.Optional) {
        yield* this.#defaults.of(field).map((fact) => `${place} ${fact}`);
      } else if (role !== 'input' && declaration) {
        if (isWritable(field, declaration)) yield `${place} can be assigned`;
        const initial = ts.isPropertyDeclaration(declaration) && this.#values.constant(declaration.initializer);
        if (initial) yield `${place} begins as ${initial}`;
      }
    }
  }
}

/**
 * @param {ts.Type} type
 * @returns {boolean}
 */
function isObject(type) {
  return Boolean(type.flags & (ts.TypeFlags.Object | ts.TypeFlags.Intersection));
}

/**
 * @param {ts.Declaration | undefined} declaration
 * @returns {boolean}
 */
function isAccessible(declaration) {
  if (!declaration) return true;
  const name = ts.getNameOfDeclaration(declaration);
  return !(name && ts.isPrivateIdentifier(name)) && !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private);
}

/**
 * @param {ts.Symbol} field
 * @param {ts.Declaration} declaration
 * @returns {boolean}
 */
function isWritable(field, declaration) {
  const isReadonly = ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Readonly;
  return Boolean(field.flags & (ts.SymbolFlags.Property | ts.SymbolFlags.SetAccessor)) && !isReadonly;
}

/**
 * The checker names a field such as `[Symbol.iterator]` with a number that changes between runs.
 *
 * @param {ts.Symbol} field
 * @returns {string}
 */
function nameOfField({ name }) {
  return name.replace(/^__(@\w+)@\d+$/, '$1');
}
