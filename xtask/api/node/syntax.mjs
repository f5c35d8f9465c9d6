// Small questions about TypeScript's syntax tree.

import ts from '../../../node/node_modules/typescript/lib/typescript.js';

/**
 * @param {ts.Node} node
 * @returns {ts.Node[]}
 */
export function childrenOf(node) {
  /** @type {ts.Node[]} */
  const children = [];
  ts.forEachChild(node, (child) => void children.push(child));
  return children;
}

/**
 * @param {ts.Node} node
 * @returns {Generator<ts.Node>}
 */
export function* descendants(node) {
  yield node;
  for (const child of childrenOf(node)) yield* descendants(child);
}

/**
 * Without parentheses and what concerns only types.
 *
 * @param {ts.Expression} node
 * @returns {ts.Expression}
 */
export function unwrapped(node) {
  const isWrapper = ts.isParenthesizedExpression(node) || ts.isAsExpression(node) || ts.isSatisfiesExpression(node) || ts.isNonNullExpression(node);
  return isWrapper ? unwrapped(node.expression) : node;
}

/**
 * The names in `a.b.c`. Empty for any other kind of expression.
 *
 * @param {ts.Node} node
 * @returns {ts.MemberName[]}
 */
export function chainOf(node) {
  if (ts.isIdentifier(node)) return [node];
  if (!ts.isPropertyAccessExpression(node)) return [];
  const start = chainOf(node.expression);
  return start.length > 0 ? [...start, node.name] : [];
}

/**
 * @param {ts.ObjectLiteralElementLike} field
 * @returns {ts.Expression | undefined}
 */
export function valueOfField(field) {
  if (ts.isShorthandPropertyAssignment(field)) return field.name;
  return ts.isPropertyAssignment(field) ? field.initializer : undefined;
}

/**
 * Whether a function or a variable stands at the top of its file.
 *
 * @param {ts.Declaration} declaration
 * @returns {boolean}
 */
export function isOfModule(declaration) {
  if (ts.isVariableDeclaration(declaration)) return ts.isSourceFile(declaration.parent.parent.parent);
  return ts.isFunctionDeclaration(declaration) && ts.isSourceFile(declaration.parent);
}

/**
 * For a parameter of an overload, that of the function with the body. Otherwise the declaration.
 *
 * @param {ts.Declaration} declaration
 * @returns {ts.Declaration}
 */
export function implementationOf(declaration) {
  if (!ts.isParameter(declaration)) return declaration;
  const overload = declaration.parent;
  const siblings = childrenOf(overload.parent).filter(ts.isFunctionLike);
  const withBody = siblings.find((each) => each.kind === overload.kind && each.name?.getText() === overload.name?.getText() && 'body' in each && each.body);
  return withBody?.parameters[overload.parameters.indexOf(declaration)] ?? declaration;
}

/**
 * Whether the package declares this. Libraries come as files of declarations.
 *
 * @param {ts.Symbol} symbol
 * @returns {boolean}
 */
export function isOurs({ declarations = [] }) {
  return declarations.some((declaration) => !declaration.getSourceFile().isDeclarationFile);
}
