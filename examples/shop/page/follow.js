// Follows a topic over a WebSocket. After a lost connection it continues at the next gateway, and
// neither misses nor repeats a record.

/** @typedef {{ gateways: string[], token: string, partitions: number }} Feed */

/**
 * @template Payload
 * @param {Feed} feed
 * @param {string} topic
 * @param {(payload: Payload) => void} onRecord
 * @param {(state: 'live' | 'connecting') => void} onState
 */
export async function follow({ gateways, token, partitions }, topic, onRecord, onState) {
  const positions = Array.from({ length: partitions }, () => 'earliest');
  for (let attempt = 0; ; attempt++) {
    const gateway = gateways[attempt % gateways.length].replace('https:', 'wss:');
    const socket = new WebSocket(`${gateway}/v1/ws`, ['quorate', `bearer.${token}`]);
    socket.onopen = () => {
      for (const [partition, from] of positions.entries()) {
        const request = { type: 'subscribe', client_id: `p${partition}`, topic, partitions: [partition], from };
        socket.send(JSON.stringify(request));
      }
      onState('live');
    };
    socket.onmessage = ({ data }) => {
      const reply = JSON.parse(data);
      if (reply.type === 'event') {
        positions[reply.partition] = `offset:${reply.offset + 1}`;
        onRecord(reply.message.payload);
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
