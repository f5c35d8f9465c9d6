// Finds the defaults of options in the code that applies them. It knows these forms:
//
//   const { option = DEFAULT } = options        function f(option = DEFAULT)
//   option ?? DEFAULT, also with || and ??=     option === undefined ? DEFAULT : option
//   { option: DEFAULT, ...options }             condition ? options : { option: DEFAULT }
//
// The option may have passed through variables and calls. A default that moves into another form
// disappears from the listing, which fails the comparison.

import ts from '../../../node/node_modules/typescript/lib/typescript.js';
import { descendants, implementationOf, unwrapped, valueOfField } from './syntax.mjs';
import { Values } from './values.mjs';

const { SyntaxKind } = ts;
const FALLING_BACK = [SyntaxKind.QuestionQuestionToken, SyntaxKind.QuestionQuestionEqualsToken, SyntaxKind.BarBarToken, SyntaxKind.BarBarEqualsToken];
/** These say that the option is not set. */
const UNSET = /^(undefined|null|\{\}|\[\])$/;

export class Defaults {
  #checker;
  #values;
  /** @type {Map<ts.Node, ts.Expression[]>} What the package passes, by parameter. */
  #arguments = new Map();
  /** @type {Map<ts.Node, ts.Expression[]>} By the declaration of a field or a parameter. */
  #fallbacks = new Map();

  /** @param {ts.Program} program */
  constructor(program) {
    this.#checker = program.getTypeChecker();
    this.#values = new Values(this.#checker);

    const files = program.getSourceFiles().filter((file) => !file.isDeclarationFile);
    const nodes = files.flatMap((file) => [...descendants(file)]);
    for (const node of nodes) this.#noteArguments(node);
    for (const node of nodes) this.#noteFallbacks(node);
  }

  /**
   * The facts about an optional field or parameter. That it has no default is one too, because a
   * new default would replace that of the broker.
   *
   * @param {ts.Symbol} option
   * @returns {string[]}
   */
  of(option) {
    const fallbacks = (option.declarations ?? []).flatMap((each) => this.#fallbacks.get(implementationOf(each)) ?? []);
    const values = new Set(fallbacks.flatMap((each) => this.#values.constant(each) ?? []).filter((value) => !UNSET.test(value)));
    const computed = fallbacks.filter((each) => this.#values.constant(each) === undefined);

    return [
      values.size > 0 ? `defaults to ${[...values].sort().join(' or ')}` : 'has no constant default',
      ...computed.flatMap((each) => [...this.#values.ingredients(each, new Set())]).map((part) => `has a default from ${part}`),
    ];
  }

  /**
   * @param {ts.Node} node
   * @returns {void}
   */
  #noteArguments(node) {
    if (!ts.isCallExpression(node) && !ts.isNewExpression(node)) return;
    const parameters = this.#checker.getResolvedSignature(node)?.getDeclaration()?.parameters ?? [];
    for (const [at, argument] of (node.arguments ?? []).slice(0, parameters.length).entries()) append(this.#arguments, parameters[at], argument);
  }

  /**
   * @param {ts.Node} node
   * @returns {void}
   */
  #noteFallbacks(node) {
    if ((ts.isBindingElement(node) || ts.isParameter(node)) && node.initializer) {
      this.#note(this.#sourcesOfVariable(node, new Set()), node.initializer);
    } else if (ts.isBinaryExpression(node) && FALLING_BACK.includes(node.operatorToken.kind)) {
      this.#note(this.#sourcesOf(node.left, new Set()), node.right);
    } else if (ts.isConditionalExpression(node)) {
      const tested = /^(?:typeof )?(\S+) [!=]==? (?:undefined|'undefined'|null)$/.exec(node.condition.getText())?.[1];
      for (const [given, fallback] of [[node.whenTrue, node.whenFalse], [node.whenFalse, node.whenTrue]]) {
        if (given.getText() === tested) this.#note(this.#sourcesOf(given, new Set()), fallback);
        this.#noteFields(given, this.#values.literalOf(fallback)?.properties ?? []);
      }
    } else if (ts.isSpreadAssignment(node)) {
      const earlier = node.parent.properties.slice(0, node.parent.properties.indexOf(node));
      const fields = earlier.flatMap((each) => (ts.isSpreadAssignment(each) ? (this.#values.literalOf(each.expression)?.properties ?? []) : each));
      this.#noteFields(node.expression, fields);
    }
  }

  /**
   * @param {ts.Expression} options
   * @param {readonly ts.ObjectLiteralElementLike[]} fallbacks
   * @returns {void}
   */
  #noteFields(options, fallbacks) {
    for (const field of fallbacks) {
      const value = valueOfField(field);
      if (value && field.name) this.#note(this.#optionalField(options, field.name.getText()), value);
    }
  }

  /**
   * @param {ts.Node[]} options
   * @param {ts.Expression} fallback
   * @returns {void}
   */
  #note(options, fallback) {
    for (const option of options) append(this.#fallbacks, option, fallback);
  }

  /**
   * The declarations of the optional fields and the parameters whose value an expression may have.
   *
   * @param {ts.Expression} expression
   * @param {Set<ts.Node>} followed
   * @returns {ts.Node[]}
   */
  #sourcesOf(expression, followed) {
    const node = unwrapped(expression);
    if (ts.isPropertyAccessExpression(node)) return this.#optionalField(node.expression, node.name.text);
    if (ts.isBinaryExpression(node) && FALLING_BACK.includes(node.operatorToken.kind)) {
      return [node.left, node.right].flatMap((side) => this.#sourcesOf(side, followed));
    }

    const declaration = ts.isIdentifier(node) && this.#values.symbolOf(node)?.valueDeclaration;
    // After a default of its own, a variable is always set.
    const hasDefault = declaration && (ts.isBindingElement(declaration) || ts.isParameter(declaration)) && declaration.initializer;
    return declaration && !hasDefault ? this.#sourcesOfVariable(declaration, followed) : [];
  }

  /**
   * @param {ts.Node} declaration
   * @param {Set<ts.Node>} followed
   * @returns {ts.Node[]}
   */
  #sourcesOfVariable(declaration, followed) {
    if (followed.has(declaration)) return [];
    followed.add(declaration);

    if (ts.isBindingElement(declaration)) {
      return this.#optionalField(declaration.parent, (declaration.propertyName ?? declaration.name).getText());
    }
    if (ts.isParameter(declaration)) {
      const passed = this.#arguments.get(declaration) ?? [];
      return [declaration, ...passed.flatMap((argument) => this.#sourcesOf(argument, followed))];
    }
    return ts.isVariableDeclaration(declaration) && declaration.initializer ? this.#sourcesOf(declaration.initializer, followed) : [];
  }

  /**
   * @param {ts.Node} object
   * @param {string} name
   * @returns {ts.Node[]}
   */
  #optionalField(object, name) {
    const type = this.#checker.getTypeAtLocation(object);
    const fields = (type.isUnion() ? type.types : [type]).flatMap((each) => each.getProperty(name) ?? []);
    return fields.filter(({ flags }) => flags & ts.SymbolFlags.Optional).flatMap(({ declarations }) => declarations ?? []);
  }
}

/**
 * @param {Map<ts.Node, ts.Expression[]>} lists
 * @param {ts.Node} key
 * @param {ts.Expression} expression
 * @returns {void}
 */
function append(lists, key, expression) {
  lists.set(key, [...(lists.get(key) ?? []), expression]);
}
