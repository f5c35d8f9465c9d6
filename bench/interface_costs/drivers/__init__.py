"""The clients that are measured. `interface_costs.marks` describes what a driver does."""
