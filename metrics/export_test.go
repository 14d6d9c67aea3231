package metrics

var WaitingPlanSQL = "select " + waitingTx.Settings()
