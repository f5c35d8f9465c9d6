// Says what the expressions of the package stand for, without running it.

import ts from '../../../node/node_modules/typescript/lib/typescript.js';
import { chainOf, childrenOf, isOfModule, isOurs, unwrapped, valueOfField } from './syntax.mjs';

const { SyntaxKind } = ts;
/** A separator, or a part of a name such as that of a variable of the environment. */
const OBSERVABLE_TEXT = /^([^\w\s]|[A-Z_]\w+)$/;
const OBSERVABLE_VALUE = /^(process\.env\.\w+|process\.\w+|console\.\w+|hostname)/;
/** @type {Partial<Record<ts.SyntaxKind, (left: number, right: number) => number>>} */
const ARITHMETIC = {
  [SyntaxKind.PlusToken]: (left, right) => left + right,
  [SyntaxKind.MinusToken]: (left, right) => left - right,
  [SyntaxKind.AsteriskToken]: (left, right) => left * right,
  [SyntaxKind.SlashToken]: (left, right) => left / right,
  [SyntaxKind.AsteriskAsteriskToken]: (left, right) => left ** right,
  [SyntaxKind.LessThanLessThanToken]: (left, right) => left << right,
};

export class Values {
  #checker;

  /** @param {ts.TypeChecker} checker */
  constructor(checker) {
    this.#checker = checker;
  }

  /**
   * The value of an expression as text, if it is known without running the program.
   *
   * @param {ts.Expression | undefined} expression
   * @returns {string | undefined}
   */
  constant(expression) {
    if (!expression) return undefined;
    const node = unwrapped(expression);
    if (ts.isStringLiteralLike(node)) return JSON.stringify(node.text);
    if (ts.isNumericLiteral(node)) return node.text;
    if (/^(true|false|null|undefined|Infinity)$/.test(node.getText())) return node.getText();

    if (ts.isPrefixUnaryExpression(node) && node.operator === SyntaxKind.MinusToken) {
      return numeric(-Number(this.constant(node.operand)));
    }
    if (ts.isBinaryExpression(node)) {
      return numeric(ARITHMETIC[node.operatorToken.kind]?.(Number(this.constant(node.left)), Number(this.constant(node.right))));
    }
    if (ts.isArrayLiteralExpression(node)) {
      const elements = node.elements.map((each) => this.constant(each));
      return elements.includes(undefined) ? undefined : `[${elements.join(', ')}]`;
    }
    if (ts.isObjectLiteralExpression(node)) {
      const values = node.properties.map((each) => this.constant(valueOfField(each)));
      const fields = node.properties.map((each, at) => `${each.name?.getText()}: ${values[at]}`);
      return values.includes(undefined) ? undefined : `{${fields.sort().join(', ')}}`;
    }
    return this.constant(this.#definitionOf(node));
  }

  /**
   * The expression that a constant, or a field of a constant object, stands for.
   *
   * @param {ts.Expression} node
   * @returns {ts.Expression | undefined}
   */
  #definitionOf(node) {
    if (ts.isPropertyAccessExpression(node)) {
      const field = this.literalOf(node.expression)?.properties.find(({ name }) => name?.getText() === node.name.text);
      if (field) return valueOfField(field);
    }

    const declaration = this.symbolOf(node)?.valueDeclaration;
    if (!declaration) return undefined;
    const isConstant = ts.isVariableDeclaration(declaration) && ts.getCombinedNodeFlags(declaration) & ts.NodeFlags.Const;
    const isReadonly = ts.isPropertyDeclaration(declaration) && ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Readonly;
    return isConstant || isReadonly || ts.isEnumMember(declaration) ? declaration.initializer : undefined;
  }

  /**
   * @param {ts.Expression} expression
   * @returns {ts.ObjectLiteralExpression | undefined}
   */
  literalOf(expression) {
    const node = unwrapped(expression);
    if (ts.isObjectLiteralExpression(node)) return node;
    if (ts.isCallExpression(node) && node.expression.getText() === 'Object.freeze') return this.literalOf(node.arguments[0]);
    const definition = this.#definitionOf(node);
    return definition && this.literalOf(definition);
  }

  /**
   * What a user can observe of a computed default, such as the variable of the environment that it
   * reads. Unlike its code, this survives the renaming and splitting of private functions.
   *
   * @param {ts.Node} node
   * @param {Set<ts.Node>} followed
   * @returns {Generator<string>}
   */
  *ingredients(node, followed) {
    // The wording of errors is no promise.
    if (ts.isThrowStatement(node) || ts.isCatchClause(node) || ts.isTypeNode(node)) return;
    if (ts.isStringLiteralLike(node) || ts.isTemplateLiteralToken(node)) {
      if (OBSERVABLE_TEXT.test(node.text)) yield JSON.stringify(node.text);
      return;
    }

    const [root, ...fields] = chainOf(node);
    const symbol = root && this.symbolOf(root);
    const declaration = symbol?.valueDeclaration;
    if (!symbol || !declaration) {
      for (const child of childrenOf(node)) yield* this.ingredients(child, followed);
    } else if (!isOurs(symbol)) {
      const value = OBSERVABLE_VALUE.exec([symbol.name, ...fields.map(({ text }) => text)].join('.'));
      if (value) yield value[0];
    } else if (isOfModule(declaration) && !followed.has(declaration)) {
      yield* this.ingredients(declaration, followed.add(declaration));
    }
  }

  /**
   * @param {ts.Node} node
   * @returns {ts.Symbol | undefined}
   */
  symbolOf(node) {
    const isShorthand = ts.isShorthandPropertyAssignment(node.parent);
    const symbol = isShorthand ? this.#checker.getShorthandAssignmentValueSymbol(node.parent) : this.#checker.getSymbolAtLocation(node);
    return symbol && symbol.flags & ts.SymbolFlags.Alias ? this.#checker.getAliasedSymbol(symbol) : symbol;
  }
}

/**
 * @param {number | undefined} number
 * @returns {string | undefined}
 */
function numeric(number) {
  return number === undefined || Number.isNaN(number) ? undefined : String(number);
}
