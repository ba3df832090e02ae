# The cameras of `gwm watch cameras.yaml`; docs/watch.md lists all keys.
# Points are [x, y] as fractions of the frame, from its top left corner.
cameras:
  gate:
    source: rtsp://viewer:${GATE_PASSWORD}@gate.local:554/stream2
    # certificate: gate.pem # for rtsps or https, if the camera has a self-signed one
    zones:
      driveway: [[0.3, 0.4], [0.7, 0.4], [0.9, 1], [0.1, 1]]
    lines:
      entrance: [[0.2, 0.6], [0.8, 0.6]] # from left to right, so "in" is downwards
    ignore:
      clock: [[0, 0], [0.3, 0], [0.3, 0.08], [0, 0.08]]
  yard:
    source: http://yard.local:81/stream
    fps: 5
