// Follows a topic over a WebSocket. After a lost connection it continues at the next gateway, and
// neither misses nor repeats a record.

/** @typedef {{ gateways: string[], token: string }} Feed */

/**
 * @template Payload
 * @param {Feed} feed
 * @param {string} topic
 * @param {(payload: Payload) => void} onRecord
 * @param {(state: 'live' | 'connecting') => void} onState
 */
export async function follow({ gateways, token }, topic, onRecord, onState) {
  /** @type {Record<string, number>} The next offset of each partition; 0 if it is missing. */
  const resume = {};
  for (let attempt = 0; ; attempt++) {
    const gateway = gateways[attempt % gateways.length].replace('https:', 'wss:');
    const socket = new WebSocket(`${gateway}/v1/ws`, ['quorate', `bearer.${token}`]);
    socket.onopen = () => socket.send(JSON.stringify({ type: 'subscribe', client_id: 'page', topic, resume }));
    socket.onmessage = ({ data }) => {
      const reply = JSON.parse(data);
      if (reply.type === 'event') {
        resume[reply.partition] = reply.offset + 1;
        // A redrive of dead letters publishes copies, which are meant for one group.
        if (!reply.headers?.['quorate-redrive']) onRecord(reply.message.payload);
      } else if (reply.msg === 'caught_up') {
        onState('live');
      } else if (reply.type === 'error') {
        console.warn(reply.error.message);
        socket.close();
      }
    };

    await new Promise((resolve) => socket.addEventListener('close', resolve));
    onState('connecting');
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}
