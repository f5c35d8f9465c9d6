// Makes a program of the lines under "In C++" in docs/clients/c.md that publish.
#include <quorate.hpp>
#include <string>

int main() {
  quorate::client client;
#include "fragment.inc"
}
