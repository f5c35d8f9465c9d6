#!/usr/bin/env bash
# The command of `quorate work`: tells the runner at the port $1 which record it has, and exits as
# the runner says.
set -eu
# A runner that is killed takes `work` with it. A failure that came first would count as an answer.
trap 'sleep 1' EXIT
IFS= read -r value || true # The value ends without a newline.
exec 3<>"/dev/tcp/127.0.0.1/$1"
printf '%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n' "$QUORATE_TOPIC" "$QUORATE_PARTITION" "$QUORATE_OFFSET" "$QUORATE_ATTEMPT" \
  "${QUORATE_KEY-}" "$value" "${QUORATE_HEADERS-}" "$QUORATE_RESULT_ID" >&3
read -r status <&3
trap - EXIT
exit "$status"
