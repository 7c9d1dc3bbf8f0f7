# The status of a group after a planned failover that succeeded, field by field as the reference shows it.
plannedFailover:
  runID: 6f1c2a4e-4b7d-4a1f-9a0e-2d5b8c3f7e10
  revision: 10
  phase: Succeeded
  targetSite: pdx
  sourceSite: iad
  settings:
    maxLagWait: 5m0s
    drainTimeout: 30s
    dragonfly: {maxSyncWait: 30s, onSyncTimeout: Proceed}
  startTime: "2026-04-20T14:32:00Z"
  claimTime: "2026-04-20T14:32:01Z"
  claimBaseline: {time: "2026-04-19T09:10:44Z", target: iad}
  admission: {deadlineTime: "2026-04-20T14:34:00Z"}
  fence:
    state: Applied
    intentTime: "2026-04-20T14:32:01Z"
    sourceServerUUID: 3e11fa47-71ca-11e1-9e33-c80aa9429562
    applyTime: "2026-04-20T14:32:01Z"
    gtidSet: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9182731"
  drain: {startTime: "2026-04-20T14:32:01Z", completionTime: "2026-04-20T14:32:03Z", remainingConnections: 0}
  lagWait: {startTime: "2026-04-20T14:32:03Z", catchUpTime: "2026-04-20T14:32:04Z"}
  dragonfly:
    syncWaitStartTime: "2026-04-20T14:32:04Z"
    sourceOffsetState: Captured
    sourceOffset: 81723
    syncWaitSeconds: 3
    takeover:
      state: Succeeded
      intentTime: "2026-04-20T14:32:07Z"
      completionTime: "2026-04-20T14:32:08Z"
      method: ReplTakeover
      targetOffset: 81723
    sessions: Preserved
  promotion:
    state: Confirmed
    intentTime: "2026-04-20T14:32:08Z"
    targetServerUUID: 7a1d0c22-71ca-11e1-9e33-c80aa9429562
    confirmationTime: "2026-04-20T14:32:09Z"
  dns: {state: Applied, attemptTime: "2026-04-20T14:32:09Z"}
  result: {outcome: Succeeded, completionTime: "2026-04-20T14:32:10Z"}
  message: promoted "pdx"
