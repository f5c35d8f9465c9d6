import js from '../../node/node_modules/@eslint/js/src/index.js';

// tsc finds undefined names, and knows those of Node and of browsers.
export default [js.configs.recommended, { rules: { 'no-undef': 'off' } }];
