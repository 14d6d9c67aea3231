package lab

var ErrInjected = errInjected
