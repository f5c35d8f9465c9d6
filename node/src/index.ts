export { Client } from './client.js';
export { QuorateError, type Outcome } from './errors.js';
export type { ClientOptions } from './gateways.js';
export { Reject, Retry, type GroupSettings, type Handler, type Job, type RunOptions } from './group.js';
export { messageId, PublishError, type Message, type PublishOptions, type Receipt } from './publish.js';
export type { Bytes, RecordHeaders, StoredRecord } from './records.js';
export { GapError, type SubscribedRecord, type SubscribeOptions } from './subscribe.js';
