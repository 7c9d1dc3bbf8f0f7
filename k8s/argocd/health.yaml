# An Argo CD health check for MysqlFailoverGroup, as a patch for the argocd-cm ConfigMap.
#
#   kubectl -n argocd patch configmap argocd-cm --patch-file k8s/argocd/health.yaml
#
# The group is Degraded while its Degraded condition is True or Archiving is False, and while an automation hold is in
# effect, so that no sync proceeds during a split brain that needs manual recovery. It is Progressing until it is Ready.
data:
  resource.customizations.health.shipstream.io_MysqlFailoverGroup: |
    local os = require("os")
    local annotations = obj.metadata ~= nil and obj.metadata.annotations or {}
    local status = obj.status or {}
    local conditions = {}
    for _, condition in ipairs(status.conditions or {}) do
      conditions[condition.type] = condition
    end
    local function is(name)
      return conditions[name] ~= nil and conditions[name].status == "True"
    end

    if is("AutomaticFailoverHeld") then
      return { status = "Degraded", message = conditions.AutomaticFailoverHeld.message or "automatic failover is held" }
    end
    if status.plannedFailoverHold ~= nil then
      return {
        status = "Degraded",
        message = "automatic failover is held by run " .. (status.plannedFailoverHold.runID or "unknown"),
      }
    end
    -- If the status could not be written, only the marker records the hold. Argo CD offers string functions only with useOpenLibs.
    local marker = (annotations or {})["bloodraven.shipstream.io/planned-failover-terminal"] or ""
    if string ~= nil and string.find(marker, '"outcome":"ManualRecoveryRequired"', 1, true) ~= nil then
      return { status = "Degraded", message = "automatic failover is held by a terminal marker: " .. marker }
    end

    local run = status.plannedFailover
    if run ~= nil and run.phase ~= "Succeeded" and run.phase ~= "Failed" and run.phase ~= "Deferred" then
      return { status = "Progressing", message = "planned failover: " .. (run.message or run.phase or "in flight") }
    end
    if status.sites == nil then
      return { status = "Progressing", message = "the sites have not been observed yet" }
    end
    local ready = conditions.Ready
    if ready == nil then
      -- For controllers that do not write a summary.
      if status.activeSite == nil then
        return { status = "Degraded", message = "no site is the unique writable primary" }
      end
      return { status = "Healthy", message = status.activeSite .. " is the primary" }
    end
    -- Where scheduled events fire is only known once there is a primary. Until then the servers are starting, not broken.
    local has_started = status.activeSite ~= nil or status.eventSchedule ~= nil
    -- Replicas join their primary within seconds. Degraded in that window would fail a sync, but a replica that never joins is not Progressing.
    local reason = is("Degraded") and conditions.Degraded.reason
    local lately = os.date("!%Y-%m-%dT%H:%M:%SZ", os.time() - 600)
    local is_joining = not is("Ready") and (ready.lastTransitionTime or "") > lately
      and (reason == "ReplicationBroken" or reason == "ReplicationSourceMismatch")
    if has_started and is("Degraded") and not is_joining then
      return { status = "Degraded", message = conditions.Degraded.message or "Degraded" }
    end
    if conditions.Archiving ~= nil and not is("Archiving") then
      return { status = "Degraded", message = conditions.Archiving.message or "not backed up" }
    end
    return { status = is("Ready") and "Healthy" or "Progressing", message = ready.message or "" }
