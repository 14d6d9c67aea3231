package delivery_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/millrace-go/millrace/internal/delivery/route"
)

func TestMisspeltTypesAreToldFromSimilarOnes(t *testing.T) {
	for _, name := range []string{
		"OrderPayed", "orderpaid", "ORDER_PAID", "main.OrderPaid", "*events.OrderPaid", "order.paid", "order.Paid", "OrderPiad", "OderPaid",
		"OrderPaidEvent", "main.OrderPayed", "shop.v1.OrderPaid",
	} {
		assert.True(t, route.MayBeMisspelt(name, "OrderPaid"), name)
		assert.True(t, route.MayBeMisspelt("OrderPaid", name), name)
	}
	assert.True(t, route.MayBeMisspelt("main.OrderCanceled", "events.OrderCancelled"))
	assert.True(t, route.MayBeMisspelt("order.Canceled", "order.Cancelled"))
	for a, b := range map[string]string{
		"OrderPaid": "OrderUnpaid", "OrderPlaced": "OrderPaid", "PriceSetV1": "PriceSetV2", "order.paid": "order.paid.v2", "Year2024": "Year2025",
		"user.created": "order.created", "CardLocked": "CardBlocked", "UserLoggedIn": "UserLoggedOn", "main.Started": "main.Stopped",
		"Order.Created": "User.Created", "MailSent": "MailSeen", "ShipOrder": "OrderShipped", "!": "?", "订单": "用户",
		"order.Created": "user.Created", "*cart.DeletedEvent": "*user.DeletedEvent", "shop.v1.OrderPaid": "shop.v2.OrderPaid",
	} {
		assert.False(t, route.MayBeMisspelt(a, b), "%s and %s", a, b)
	}
}
