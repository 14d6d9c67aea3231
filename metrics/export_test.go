package metrics

const WaitingPlanSQL = waitingPlanSQL
